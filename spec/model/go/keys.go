package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"mycorrizal"
)

var changeKinds = map[mycorrizal.ChangeKind]string{
	mycorrizal.KeyPut: "put", mycorrizal.KeyDeleted: "del", mycorrizal.KeyExpired: "expire", mycorrizal.KeyEdited: "edit",
}

func (c *call) ttl() mycorrizal.WriteOption {
	if c.args["ttl"] == "never" {
		return mycorrizal.TTL(mycorrizal.NoExpiry)
	}
	return mycorrizal.TTL(c.duration("ttl"))
}

func (c *call) writeOptions() (chosen []mycorrizal.WriteOption) {
	for name, option := range map[string]func() mycorrizal.WriteOption{
		"ttl": c.ttl, "keep_ttl": mycorrizal.KeepTTL, "if_absent": mycorrizal.IfAbsent, "if_present": mycorrizal.IfPresent,
		"if_version": func() mycorrizal.WriteOption { return mycorrizal.IfVersion(c.ifVersion) },
	} {
		if c.has(name) {
			chosen = append(chosen, option())
		}
	}
	return chosen
}

func found(entry mycorrizal.Entry, err error) (fields, error) {
	return fields{"value": entry.Value, "version": entry.Version, "ttl": entry.TTL.Milliseconds()}, err
}

func touch(c *call) (fields, error) {
	ttl := c.duration("ttl")
	if c.args["ttl"] == "never" {
		ttl = mycorrizal.NoExpiry
	}
	return found(c.bucket.Touch(c.ctx, c.args["key"], ttl))
}

func (c *call) ops() (ops []mycorrizal.Op) {
	for _, change := range strings.Split(c.args["changes"], ",") {
		parts := strings.Split(change+":", ":")
		conditions := (&call{args: map[string]string{parts[3]: "1"}}).writeOptions()
		delta, _ := strconv.ParseInt(parts[2], 10, 64) // Only "incr" has a number.
		switch key := parts[1]; parts[0] {
		case "get":
			ops = append(ops, mycorrizal.OpGet(key))
		case "put":
			ops = append(ops, mycorrizal.OpPut(key, []byte(parts[2]), conditions...))
		case "del":
			ops = append(ops, mycorrizal.OpDelete(key))
		case "incr":
			ops = append(ops, mycorrizal.OpIncrement(key, delta))
		default:
			ops = append(ops, mycorrizal.OpCheck(key, conditions[0]))
		}
	}
	return ops
}

func results(list []mycorrizal.Result, err error) (fields, error) {
	var rows items
	for _, result := range list {
		rows = append(rows, []any{statusOf(result.Err), result.Value, result.Version, result.Count})
	}
	return fields{"items": rows}, err
}

func transact(c *call) (fields, error) {
	var read []any
	err := c.bucket.Update(c.ctx, func(tx *mycorrizal.Tx) error {
		value, err := tx.Get(c.args["key"])
		if read = []any{statusOf(err), value}; err != nil && !errors.Is(err, mycorrizal.ErrNotFound) {
			return err
		}
		tx.Put(c.args["target"], c.bytes("value"))
		if c.has("drop") {
			tx.Delete(c.args["drop"])
		}
		if c.has("subject") {
			tx.Publish(c.args["subject"], c.bytes("message"), options(mycorrizal.TxPublishOptions{
				Key: c.args["message_key"], ID: c.args["message_id"], Header: c.header(), Delay: c.duration("message_delay"),
			}))
		}
		if c.has("queue") {
			tx.Push(c.args["queue"], c.bytes("job"), c.jobOptions(mycorrizal.FencingToken{}))
		}
		return nil
	})
	return fields{"items": items{read, {"OK"}, {"DONE"}}}, err
}

func scan(c *call) (fields, error) {
	o := *options(mycorrizal.ScanOptions{
		Prefix: c.args["prefix"], Start: c.args["start"], End: c.args["stop"], Sorted: c.has("sorted"),
		Reverse: c.has("reverse"), KeysOnly: c.has("keys_only"), PageSize: c.number("limit"),
	})
	entries := c.bucket.ScanWith(c.ctx, o)
	if o == (mycorrizal.ScanOptions{Prefix: o.Prefix}) {
		entries = c.bucket.Scan(c.ctx, o.Prefix)
	}
	var rows items
	for entry, err := range entries {
		if err != nil {
			return nil, err
		}
		rows = append(rows, []any{entry.Key, entry.Value, entry.Version})
	}
	return fields{"items": rows}, nil
}

func (c *call) change(change mycorrizal.Change) {
	c.event(changeKinds[change.Kind], fields{"key": change.Key, "value": change.Value, "version": change.Version})
}

func watch(c *call) (_ fields, err error) {
	var token string
	var s *mycorrizal.Subscription[mycorrizal.Change]
	if previous := calls[c.args["resume"]]; previous != nil {
		locked(func() { token = previous.resumeToken })
	}
	ready := fields{"resumed": 1}
	if token != "" {
		s, err = c.bucket.ResumeWatch(c.ctx, c.args["prefix"], token)
	} else {
		s, err = c.bucket.Watch(c.ctx, c.args["prefix"])
		ready = fields{}
	}
	if err != nil {
		return nil, err
	}
	c.note("ready", ready)
	follow(c, s, func(change mycorrizal.Change, err error) {
		if err == nil {
			locked(func() { c.resumeToken = change.ResumeToken })
			c.change(change)
		} else if errors.Is(err, mycorrizal.ErrMissed) {
			c.note("resync", fields{"code": statusOf(err)})
		} else if !errors.Is(err, mycorrizal.ErrClosed) {
			c.note("end", fields{"code": statusOf(err)})
		}
	})
	return nil, nil
}

func loader(c *call) (fields, error) {
	l, err := c.bucket.Loader(func(_ context.Context, key string) ([]byte, error) {
		if strings.HasSuffix(key, "2") {
			return nil, mycorrizal.ErrNotFound
		}
		value := fmt.Sprintf("L%dn%d", c.id, count(fmt.Sprint("load", c.id), 1))
		c.event("load", fields{"key": key, "value": value})
		return []byte(value), nil
	}, options(mycorrizal.LoaderOptions{TTL: c.duration("ttl"), Timeout: c.duration("timeout"), MaxConcurrency: c.number("loads_max")}))
	if err == nil {
		c.keep(l, func(*call) error { l.Close(); return nil })
	}
	return nil, err
}

func writer(c *call) (fields, error) {
	w, err := c.bucket.WriteBehind(c.args["name"], func(_ context.Context, batch mycorrizal.ChangeBatch) error {
		if c.has("fails") && count(fmt.Sprint("batch", c.id), 1) == 1 {
			return errors.New("the database is down")
		}
		for _, change := range batch.Changes {
			c.change(change)
			count("written-"+format(change.Value), 1)
		}
		return nil
	}, options(mycorrizal.WriteBehindOptions{Prefix: c.args["prefix"], BatchSize: c.number("size"), Delay: c.duration("every")}))
	if err == nil {
		c.keep(w, func(*call) error { return w.Close() })
	}
	return nil, err
}

func init() {
	maps.Copy(verbs, map[string]verb{
		"touch": touch, "transact": transact, "scan": scan, "watch": watch, "loader": loader, "writer": writer,
		"septum": func(c *call) (fields, error) {
			_, err := c.node.Bucket(c.ctx, c.args["name"], c.args["spec"])
			return nil, err
		},
		"septum_delete": func(c *call) (fields, error) { return nil, c.node.DeleteBucket(c.ctx, c.args["name"]) },
		"get":           func(c *call) (fields, error) { return found(c.bucket.Get(c.ctx, c.args["key"])) },
		"put": func(c *call) (fields, error) {
			version, err := c.bucket.Put(c.ctx, c.args["key"], c.bytes("value"), c.writeOptions()...)
			return fields{"version": version}, err
		},
		"del": func(c *call) (fields, error) { return nil, c.bucket.Delete(c.ctx, c.args["key"], c.writeOptions()...) },
		"incr": func(c *call) (fields, error) {
			sum, err := c.bucket.Increment(c.ctx, c.args["key"], int64(c.number("delta")), c.writeOptions()...)
			return fields{"count": sum}, err
		},
		// Invalidate does not tell whether the key was cached.
		"invalidate": func(c *call) (fields, error) { return fields{"blind": 1}, c.bucket.Invalidate(c.ctx, c.args["key"]) },
		"batch":      func(c *call) (fields, error) { return results(c.bucket.Batch(c.ctx, c.ops()...)) },
		"commit":     func(c *call) (fields, error) { return results(c.bucket.Commit(c.ctx, c.ops()...)) },
		"count": func(c *call) (fields, error) {
			keys, err := c.bucket.Count(c.ctx, c.args["prefix"])
			return fields{"count": keys}, err
		},
		"discard_outbox": func(c *call) (fields, error) {
			discarded, err := c.bucket.DiscardOutbox(c.ctx, mycorrizal.OutboxTarget{Stream: c.args["target"]})
			return fields{"count": discarded}, err
		},
		"load": func(c *call) (fields, error) {
			return found(c.target.handle.(*mycorrizal.Loader).Get(c.ctx, c.args["key"]))
		},
		"writer_remove": func(c *call) (fields, error) { return nil, c.bucket.RemoveWriteBehind(c.ctx, c.args["name"]) },
	})
}
