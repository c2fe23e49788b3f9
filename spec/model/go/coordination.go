package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"mycorrizal"
)

func lock(c *call) (fields, error) {
	ctx := c.ctx
	if c.number("wait") > 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, c.duration("wait"))
		defer cancel()
	}
	lease, err := c.node.Lock(ctx, c.args["name"], options(mycorrizal.LockOptions{Permits: c.number("permits"), NoWait: c.number("wait") == 0}))
	if err == context.DeadlineExceeded {
		return nil, mycorrizal.ErrTimeout
	} else if err != nil {
		return nil, err
	}
	locked(func() { c.token = lease.Token() })
	c.keep(lease, func(closer *call) error {
		if closer.verb == "release" {
			return lease.ReleaseContext(closer.ctx)
		}
		lease.Release()
		return nil
	})
	context.AfterFunc(lease.Context(), func() {
		if errors.Is(context.Cause(lease.Context()), mycorrizal.ErrFenced) {
			c.note("lost", fields{})
		}
	})
	return fields{"epoch": lease.Token().Epoch, "token": lease.Token().Name}, nil
}

// campaign stays a candidate until the handle is closed, as the other bindings do.
func campaign(c *call) (fields, error) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	c.keep(nil, func(*call) error { cancel(); <-ended; return nil })
	o := options(mycorrizal.CampaignOptions{Priority: int32(c.number("priority")), Labels: c.list("labels")})
	go func() {
		defer close(ended)
		for {
			lease, err := c.node.Campaign(ctx, c.args["name"], o)
			if err != nil {
				return
			}
			locked(func() { c.token = lease.Token() })
			c.note("gained", fields{"epoch": lease.Token().Epoch})
			count(fmt.Sprint("gained-", c.id), 1)
			select {
			case <-lease.Context().Done():
				c.note("lost", fields{})
			case <-ctx.Done():
				lease.Release()
				return
			}
		}
	}()
	return nil, nil
}

func observe(c *call) (fields, error) {
	s, err := c.node.WatchLeader(c.ctx, c.args["name"])
	if err == nil {
		follow(c, s, func(leader mycorrizal.Leader, err error) {
			if err == nil {
				c.event("leader", fields{"leader": leader.Node, "epoch": leader.Epoch})
			}
		})
	}
	return nil, err
}

func advertise(c *call) (fields, error) {
	registration, err := c.node.Register(mycorrizal.Service{
		Name: c.args["name"], Address: c.args["address"], Version: c.args["version"], Tags: c.list("tag"),
	})
	if err == nil {
		c.keep(registration, func(*call) error { registration.Close(); return nil })
	}
	return nil, err
}

func describeServices(services []mycorrizal.Service) fields {
	entries := []map[string]string{}
	for _, service := range services {
		entries = append(entries, map[string]string{"address": service.Address, "node": service.Node})
	}
	text, _ := json.Marshal(entries) // Strings can always be encoded.
	return fields{"json": string(text)}
}

func watchServices(c *call) (fields, error) {
	s, err := c.node.WatchService(c.ctx, c.args["name"], c.args["tag"])
	if err == nil {
		follow(c, s, func(services []mycorrizal.Service, err error) {
			if err == nil {
				c.event("services", describeServices(services))
			}
			if len(services) == 1 {
				count(fmt.Sprintf("services-%d-%s", c.id, services[0].Address), 1)
			}
		})
	}
	return nil, err
}

func init() {
	maps.Copy(verbs, map[string]verb{
		"lock": lock, "release": closeHandle, "campaign": campaign, "observe": observe, "advertise": advertise,
		"watch_services": watchServices,
		"health": func(c *call) (fields, error) {
			return nil, c.target.handle.(*mycorrizal.Registration).SetHealthy(c.number("healthy") == 1)
		},
		"lookup": func(c *call) (fields, error) {
			services, err := c.node.LookupService(c.ctx, c.args["name"], c.args["tag"])
			return describeServices(services), err
		},
	})
}
