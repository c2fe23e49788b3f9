package mycorrizal

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func openWatched(t *testing.T, o Options) (*Node, <-chan Failure) {
	failures := make(chan Failure, 1)
	o.Name, o.Logger = "n1", slog.New(slog.NewTextHandler(io.Discard, nil))
	o.OnFailure = func(f Failure) { failures <- f }
	node := must(Open(o))
	t.Cleanup(func() { _ = node.Close() }) // A stopped node cannot hand over its data.
	return node, failures
}

func receiveFailure(t *testing.T, failures <-chan Failure) Failure {
	eventually(t, "a failure", func() bool { return len(failures) > 0 })
	return <-failures
}

func TestFailureOfModule(t *testing.T) {
	script := filepath.Join(tempDir(t), "broken.lua")
	check(os.WriteFile(script, []byte(`return { start = function() return nil, "no license", "EDENIED" end }`), 0o600))
	node, failures := openWatched(t, Options{DataDir: tempDir(t), Config: fmt.Sprintf("return { modules = { %q } }", script)})
	got := receiveFailure(t, failures)
	equal(t, got.Module, "broken")
	is(t, got.Err, ErrDenied)
	is(t, node.ModuleErr("broken"), ErrDenied)
	is(t, node.Err(), nil)
}

func TestLuaTime(t *testing.T) {
	script := filepath.Join(tempDir(t), "slow.lua")
	check(os.WriteFile(script, []byte(`return { start = function()
		local deadline = os.time() + 8
		repeat until os.time() > deadline
		return nil, "the default limit applies", "EINVAL"
	end }`), 0o600))
	_, failures := openWatched(t, Options{DataDir: tempDir(t), LuaTime: 400 * time.Millisecond,
		Config: fmt.Sprintf("return { modules = { %q } }", script)})
	equal(t, strings.Contains(receiveFailure(t, failures).Err.Error(), "blocked the event loop"), true)
}

func TestFailureOfNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	dir := tempDir(t)
	// A directory with the name of the first segment makes the node fail when it creates the cluster.
	check(os.MkdirAll(filepath.Join(dir, "consensus", "log-0000000000000001"), 0o700))
	node, failures := openWatched(t, Options{DataDir: dir})
	got := receiveFailure(t, failures)
	equal(t, got.Module, "")
	equal(t, node.Err().Error(), got.Err.Error())
	err := node.Publish(ctx, "orders", nil)
	is(t, err, ErrClosed)
	if !strings.Contains(err.Error(), "cannot write the initial cluster configuration") {
		t.Fatalf("the error %q does not name the cause", err)
	}
}
