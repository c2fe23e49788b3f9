package main

import (
	"encoding/json"
	"net/http"
	"net/url"

	"mycorrizal"
)

// An order is the payload of the event orders.placed.
type order struct{ ID, User, Item string }

func (o order) key() string { return url.PathEscape(o.User) + "/" + o.ID }

func startOrders(a *app, sessions *sessions) {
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
		_, err = a.events.Append(r.Context(), "orders.placed", data, &mycorrizal.AppendOptions{ID: placed.key()})
		return "accepted", err
	})
}
