package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"mycorrizal"
)

// A shop is three instances of the application, on a cluster whose clock and failures the test controls.
type shop struct {
	*mycorrizal.TestCluster
	t       *testing.T
	apps    []*app
	stops   []context.CancelFunc
	session string
}

func openShop(t *testing.T) *shop {
	s := &shop{TestCluster: mycorrizal.NewTestCluster(t, &mycorrizal.TestOptions{Nodes: 3}), t: t}
	for _, node := range s.Nodes {
		ctx, stop := context.WithCancel(context.Background())
		instance := &app{node: node}
		t.Cleanup(func() {
			stop()
			instance.tasks.Wait()
		})
		if err := instance.start(ctx); err != nil {
			t.Fatal(err)
		}
		s.apps, s.stops = append(s.apps, instance), append(s.stops, stop)
	}
	s.Settle()
	s.session = s.expect(0, "POST /sessions?user=ada", http.StatusOK, "")
	return s
}

// expect sends a request to an instance, checks the status and the start of the response, and returns that.
func (s *shop) expect(instance int, request string, status int, prefix string) string {
	s.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	r, w := httptest.NewRequest(method, target, nil), httptest.NewRecorder()
	r.Header.Set("Session", s.session)
	s.apps[instance].routes.ServeHTTP(w, r)
	text := strings.TrimSpace(w.Body.String())
	if w.Code != status || !strings.HasPrefix(text, prefix) {
		s.t.Fatalf("%s: got %d %q, want %d %q", request, w.Code, text, status, prefix)
	}
	return text
}

func TestSessionExpires(t *testing.T) {
	s := openShop(t)
	s.Advance(25 * time.Minute)
	s.expect(1, "PUT /orders/1?item=tea", http.StatusOK, "accepted")
	s.Advance(5 * time.Minute)
	s.expect(2, "PUT /orders/2?item=tea", http.StatusUnauthorized, "log in")
}

func TestNightlyReportCountsReceipts(t *testing.T) {
	s := openShop(t)
	s.expect(0, "PUT /orders/1?item=tea", http.StatusOK, "accepted")
	s.expect(1, "PUT /orders/1?item=tea", http.StatusOK, "accepted") // A repeated request adds no order.
	s.Settle()
	s.expect(2, "GET /receipts/1", http.StatusOK, "ada bought tea")
	s.Advance(24 * time.Hour)
	s.expect(2, "GET /report", http.StatusOK, "1 receipts")
}

func TestShopSurvivesTheLeadersCrash(t *testing.T) {
	s := openShop(t)
	report := s.expect(0, "GET /report", http.StatusOK, "0 receipts")
	leader := slices.IndexFunc(s.Nodes, func(n *mycorrizal.Node) bool { return strings.HasSuffix(report, n.Name()) })
	s.expect(leader, "PUT /orders/1?item=tea", http.StatusOK, "accepted")
	s.Crash(leader)
	s.stops[leader]()

	other := (leader + 1) % 3
	s.Advance(time.Minute) // The crashed instance may have held the event or the job.
	s.expect(other, "GET /receipts/1", http.StatusOK, "ada bought tea")
	s.Advance(24 * time.Hour)
	s.expect(other, "GET /report", http.StatusOK, "1 receipts")
}
