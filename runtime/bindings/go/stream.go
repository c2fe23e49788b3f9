package mycorrizal

// #include "events.h"
import "C"

import (
	"cmp"
	"context"
	"iter"
	"time"
)

var onRecords = C.myco_stream_page_cb(C.mygo_on_records)

// A Stream is a durable, partitioned log of records.
type Stream struct {
	node *Node
	c    *C.struct_myco_stream
}

// A Position identifies a record. Partitions are counted from 0, and offsets from 1.
type Position struct {
	Partition int
	Offset    uint64
}

// A Record is a message that is stored in a stream.
type Record struct {
	Position
	Subject string
	Data    []byte
	Header  Header
	Key     string
	ID      string
	Time    time.Time
}

func (e *event) record() (r Record, attempt int) {
	position := Position{int(e.number()), e.number()}
	return Record{position, e.string(), e.bytes(), e.header(), e.string(), e.string(), e.time()}, int(e.number())
}

// Stream opens a stream, and creates it if necessary. spec lists its options, such as
// "ttl=7d size=4GiB hyphae=4", where hyphae is the number of partitions (default: 1).
func (n *Node) Stream(ctx context.Context, name, spec string) (*Stream, error) {
	e, err := n.write(ctx, func(a *arguments) C.int {
		return C.myco_stream_async(n.c, a.string(name), a.string(spec), a.timeout(ctx),
			C.myco_stream_cb(C.mygo_on_stream), a.data)
	})
	if err != nil {
		return nil, err
	}
	return &Stream{n, (*C.struct_myco_stream)(e.pointer())}, nil
}

// DeleteStream deletes a stream, its records and its consumer groups.
func (n *Node) DeleteStream(ctx context.Context, name string) error {
	return errorOf(n.write(ctx, func(a *arguments) C.int {
		return C.myco_stream_delete_async(n.c, a.string(name), a.timeout(ctx), onResult, a.data)
	}))
}

// AppendOptions configures [Stream.Append].
type AppendOptions struct {
	Key      string // Selects the partition. The default is the subject.
	ID       string // Makes the append idempotent: the stream stores one record for each recent ID.
	Header   Header
	IfOffset uint64 // The append fails with ErrConflict unless the record gets this offset.
	Token    FencingToken
}

// Append adds a record, and returns its position once the record is durable.
func (s *Stream) Append(ctx context.Context, subject string, data []byte, o *AppendOptions) (Position, error) {
	o = orZero(o)
	r, err := result(s.node.write(ctx, func(a *arguments) C.int {
		options := C.struct_myco_stream_publish_options{
			size:         C.sizeof_struct_myco_stream_publish_options,
			key:          a.text(o.Key),
			id:           a.text(o.ID),
			headers:      a.header(o.Header),
			header_count: C.size_t(len(o.Header)),
			if_next:      C.uint64_t(o.IfOffset),
			fence:        a.token(o.Token),
			timeout_ms:   a.timeout(ctx),
		}
		return C.myco_stream_publish_async(s.c, a.string(subject), a.bytes(data), &options, onResult, a.data)
	}))
	return Position{int(r.Count), r.Version}, err
}

// A Start selects where reading begins. The zero value equals [FromOldest].
type Start struct {
	from uint32
	at   C.uint64_t
}

// FromOldest starts at the oldest retained record.
func FromOldest() Start { return Start{from: C.MYCO_FROM_START} }

// FromNext starts at the next record that is appended.
func FromNext() Start { return Start{from: C.MYCO_FROM_END} }

// FromOffset starts at the first retained record with this offset or a higher one. Offset 0
// means the oldest record.
func FromOffset(offset uint64) Start { return Start{C.MYCO_FROM_OFFSET, C.uint64_t(offset)} }

// FromTime starts at the first record that was appended at or after t.
func FromTime(t time.Time) Start { return Start{C.MYCO_FROM_TIME, C.uint64_t(max(t.UnixMilli(), 0))} }

// Follow iterates over the records of one partition, and waits for new ones at the end. To have the
// cluster store your position, use [Stream.Consume].
//
// If retention or trimming has deleted the next records, including the one that [FromOffset] names,
// Follow yields [ErrMissed] and continues. It does not report records that were deleted individually,
// for example by the option per_subject. It stops after yielding any other error.
func (s *Stream) Follow(ctx context.Context, partition int, start Start) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for next := start; ; {
			records, end, err := s.readPage(ctx, partition, next)
			if err != nil && (!yield(Record{}, err) || isFinal(err)) {
				return
			}
			for _, record := range records {
				if !yield(record, nil) {
					return
				}
			}
			next = next.afterPage(len(records), end)
		}
	}
}

// afterPage returns where reading continues. An empty page does not replace a start in the future.
func (s Start) afterPage(count int, end uint64) Start {
	if count == 0 && (s.from == C.MYCO_FROM_TIME || uint64(s.at) > end) {
		return s
	}
	return FromOffset(end)
}

// readPage returns records and the offset after them. Both are also valid with ErrMissed.
func (s *Stream) readPage(ctx context.Context, partition int, start Start) (records []Record, end uint64, err error) {
	e, err := s.node.read(ctx, func(a *arguments) C.int {
		wait := min(cmp.Or(a.timeout(ctx), pollMillis), pollMillis) // The read must not outlive its deadline.
		return C.myco_stream_read_async(s.c, a.count("the partition", partition), start.from, start.at,
			1024, wait, onRecords, a.data)
	})
	if err != nil {
		return nil, 0, err
	}
	for end = e.number(); e.more(); {
		record, _ := e.record()
		records = append(records, record)
	}
	wanted, found := uint64(start.at), end
	if len(records) > 0 {
		found = records[0].Offset
	}
	if start.from == C.MYCO_FROM_OFFSET && 0 < wanted && wanted < found {
		err = s.checkGap(ctx, partition, wanted, found-1)
	}
	return records, end, err
}

// checkGap returns ErrMissed if the partition was trimmed into a range of absent offsets.
func (s *Stream) checkGap(ctx context.Context, partition int, first, last uint64) error {
	look, err := result(s.node.read(ctx, func(a *arguments) C.int {
		return C.myco_stream_info_async(s.c, a.timeout(ctx), onResult, a.data)
	}))
	if err != nil {
		return err
	}
	r := packReader{rest: look.Value}
	for range r.length(packArray) {
		if fields := r.integerFields(); !r.failed && fields["partition"] == uint64(partition) {
			if trimmed, ok := fields["trimmed"]; ok && trimmed < first {
				return nil
			}
			return errorf(ErrMissed, "offsets %d to %d of partition %d were deleted before they were read", first, last, partition)
		}
	}
	return errorf(ErrProtocol, "cannot decode the state of partition %d", partition)
}
