package main

// Checks that each committed message is stored exactly once and in order, and reaches all receivers.

import "maps"

// messages has the sending event and the stored record of each message, by the message's ID.
type messages struct {
	sent, stored map[int64]*event
}

type position struct {
	partition string
	offset    uint64
}

func positionOf(e *event) position { return position{e.Key, e.Version} }

func checkOutbox(v *verdict, events history) {
	final, isKnown := events.finalValues("outbox")
	if !isKnown {
		v.fail("the final values are missing")
		return
	}
	m := messages{
		sent:   indexByID(append(events.ofOp("txn"), events.ofOp("append")...)),
		stored: map[int64]*event{},
	}
	records := events.ofOp("stored")
	if counts := m.checkStream(v, records); !maps.Equal(final, counts) {
		v.fail("keys and stream differ", final, counts)
	}
	checkFollowers(v, records, events.successes("follow"))
	m.checkJobs(v, events.ofOp("job"))
	m.checkConsumerGroup(v, events.successes("consume"))
}

// checkStream fills m.stored, and returns the last count that the stream has of each key.
func (m messages) checkStream(v *verdict, records history) map[string]int64 {
	counts := map[string]int64{}
	for _, record := range records {
		switch e := m.sent[record.Value]; {
		case e == nil || !mayHaveCommitted(e):
			v.fail("the stream has an aborted message", record, e)
		case m.stored[e.ID] != nil:
			v.fail("the stream has a duplicate", m.stored[e.ID], record, e)
		case e.Op == "txn":
			if e.Value != counts[e.Key]+1 {
				v.fail("out of order", "after", counts[e.Key], record, e)
			}
			counts[e.Key] = e.Value
		case isSuccess(e) && positionOf(e) != positionOf(record):
			v.fail("an append returned a wrong offset", e, record)
		}
		m.stored[record.Value] = record
	}
	for id, e := range m.sent {
		if isSuccess(e) && m.stored[id] == nil {
			v.fail("lost message", e)
		}
	}
	return counts
}

func checkFollowers(v *verdict, records, followed history) {
	ids := map[position]int64{}
	for _, record := range records {
		ids[positionOf(record)] = record.Value
	}
	for _, ofFollower := range groupBy(followed, func(e *event) string { return e.Process + "/" + e.Key }) {
		for i, e := range ofFollower {
			if e.Version != uint64(i+1) || e.Value != ids[positionOf(e)] {
				v.fail("a follower saw another log", e)
				break
			}
		}
	}
}

func (m messages) checkJobs(v *verdict, jobs history) {
	runs := map[int64]*event{}
	for _, job := range jobs {
		switch earlier := runs[job.Value]; {
		case earlier != nil && earlier.JobID != job.JobID:
			v.fail("a job was stored twice", earlier, job)
		case earlier != nil:
			v.permit("a job ran again", earlier, job)
		case m.stored[job.Value] == nil:
			v.fail("a job without its message", job, m.sent[job.Value])
		}
		runs[job.Value] = job
	}
	for id, e := range m.sent {
		if e.Op == "txn" && m.stored[id] != nil && runs[id] == nil {
			v.fail("a job never ran", e)
		}
	}
}

func (m messages) checkConsumerGroup(v *verdict, deliveries history) {
	isDelivered, highestCounts := map[int64]bool{}, map[string]int64{}
	for _, delivery := range deliveries {
		isDelivered[delivery.Value] = true
		if e := m.sent[delivery.Value]; e != nil && e.Op == "txn" {
			if e.Value > highestCounts[e.Key]+1 {
				v.fail("an ordered group skipped ahead", "after", highestCounts[e.Key], delivery, e)
			}
			highestCounts[e.Key] = max(highestCounts[e.Key], e.Value)
		}
	}
	for id, record := range m.stored {
		if !isDelivered[id] {
			v.fail("the group never got a message", record, m.sent[id])
		}
	}
}
