package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"mycorrizal"
)

// An order is the payload of the event orders.placed.
type order struct{ ID, User, Item string }

func (o order) key() string { return url.PathEscape(o.User) + "/" + o.ID }

func startOrders(ctx context.Context, a *app, sessions *sessions) error {
	orders, err := declare(ctx, a.node.Bucket, "orders", "kind=durable replicas=2")
	if err != nil {
		return err
	}
	// The client chooses the ID, so a repeated request does not place a second order.
	a.handle("PUT /orders/{id}", func(r *http.Request) (string, error) {
		user, err := sessions.user(r)
		if err != nil {
			return "", err
		}
		placed := order{ID: r.PathValue("id"), User: user, Item: r.FormValue("item")}
		data, err := json.Marshal(placed)
		if err != nil {
			return "", err
		}
		return "accepted", createOnce(r.Context(), orders, placed.key(), data, func(tx *mycorrizal.Tx) {
			tx.Publish("orders.placed", data, &mycorrizal.TxPublishOptions{Key: placed.key()})
		})
	})
	return nil
}
