package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
)

// A Service describes one instance of a service.
type Service struct {
	Name    string
	Address string // For example "10.0.0.5:8080", or a URL.
	Version string
	Tags    []string // A tag must not contain a comma.
	Node    string   // The node that registered the instance. Register ignores this field.
}

// A Registration is a service that this node advertises.
type Registration struct {
	handle *handle
	c      *C.struct_myco_service
}

// Register advertises a service until the registration or the node is closed. It does not wait until
// lookups find the service.
func (n *Node) Register(s Service) (*Registration, error) {
	var service *C.struct_myco_service
	h, err := n.openHandle(context.Background(), allEvents, func(a *arguments) C.int {
		options := C.struct_myco_service_options{
			size:    C.sizeof_struct_myco_service_options,
			address: a.string(s.Address),
			version: a.string(s.Version),
			tags:    a.list("Tags", s.Tags, ","),
		}
		return C.myco_advertise(n.c, a.string(s.Name), &options, &service, a.err())
	}, func() { C.myco_withdraw(service) })
	if err != nil {
		return nil, err
	}
	return &Registration{h, service}, nil
}

// SetHealthy hides the instance from lookups, or shows it again.
func (r *Registration) SetHealthy(healthy bool) error {
	return r.handle.onLoop(func(*arguments) C.int { return C.myco_service_health(r.c, C.bool(healthy)) })
}

// Close stops advertising the service.
func (r *Registration) Close() { r.handle.close(errorf(ErrClosed, "the registration is closed")) }

// LookupService returns the healthy instances of a service. An empty name or tag matches all.
// Successive calls rotate the order, so using the first instance spreads the load.
func (n *Node) LookupService(ctx context.Context, name, tag string) ([]Service, error) {
	return services(n.read(ctx, func(a *arguments) C.int {
		return C.myco_lookup_async(n.c, a.string(name), a.string(tag), a.timeout(ctx), onResult, a.data)
	}))
}

// WatchService reports the healthy instances of a service now, and again after each change. A slow
// reader receives only the latest list.
func (n *Node) WatchService(ctx context.Context, name, tag string) (*Subscription[[]Service], error) {
	var watch *C.struct_myco_service_watch
	h, err := n.openHandle(ctx, latestEvent, func(a *arguments) C.int {
		return C.myco_service_watch(n.c, a.string(name), a.string(tag), onResult, a.data, &watch, a.err())
	}, func() { C.myco_service_unwatch(watch) })
	if err != nil {
		return nil, err
	}
	return newSubscription(h, func(ctx context.Context) ([][]Service, error) {
		list, err := services(h.next(ctx))
		if err != nil {
			return nil, err
		}
		return [][]Service{list}, nil
	}), nil
}

func services(e *event, err error) ([]Service, error) {
	if err != nil {
		return nil, err
	}
	return decodeServices(e.result().Value)
}
