package mycorrizal

import "testing"

func TestClientNode(t *testing.T) {
	ctx, member := start(t)
	is(t, failure(Open(Options{Client: true, DataDir: tempDir(t)})), ErrInvalid)

	client := must(Open(Options{Client: true, Join: []string{member.Addr()}, Timeout: limit}))
	check(client.WaitReady(ctx))
	must(must(client.Bucket(ctx, "b", "")).Put(ctx, "key", []byte("value")))
	check(client.Close())
	if entry := must(must(member.Bucket(ctx, "b", "")).Get(ctx, "key")); string(entry.Value) != "value" {
		t.Fatalf("the member read %q", entry.Value)
	}
}
