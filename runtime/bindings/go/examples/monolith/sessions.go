package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"net/http"

	"mycorrizal"
)

type sessions struct{ users *mycorrizal.Bucket }

func startSessions(ctx context.Context, a *app) (*sessions, error) {
	users, err := declare(ctx, a.node.Bucket, "sessions", "kind=durable replicas=2 ttl=30m")
	if err != nil {
		return nil, err
	}
	s := &sessions{users}
	a.handle("POST /sessions", s.logIn)
	return s, nil
}

// logIn trusts the user's name. A real shop would check a password.
func (s *sessions) logIn(r *http.Request) (string, error) {
	secret := make([]byte, 16)
	if _, err := rand.Read(secret); err != nil {
		return "", err
	}
	id := hex.EncodeToString(secret)
	_, err := s.users.Put(r.Context(), id, []byte(r.FormValue("user")))
	return id, err
}

// user returns the sender of a request, who may have logged in at any instance.
func (s *sessions) user(r *http.Request) (string, error) {
	entry, err := s.users.Get(r.Context(), r.Header.Get("Session"))
	if errors.Is(err, mycorrizal.ErrNotFound) {
		return "", errNoSession
	}
	return string(entry.Value), err
}
