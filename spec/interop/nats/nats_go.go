// The workload that spec/support/nats_failover.lua describes, with nats.go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func content(name string) string { return strings.Repeat(name+",", 1000) }

func create(js jetstream.JetStream) {
	jobs := must(js.CreateStream(ctx, jetstream.StreamConfig{
		Name: "JOBS", Subjects: []string{"jobs"}, Retention: jetstream.WorkQueuePolicy, Replicas: 3,
	}))
	must(jobs.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers", AckWait: 2 * time.Second}))
	must(js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "items", History: 5, Replicas: 3}))
	must(js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files", Replicas: 3}))
}

func submit(js jetstream.JetStream, items jetstream.KeyValue, files jetstream.ObjectStore, name string) error {
	if _, err := js.Publish(ctx, "jobs", []byte(name)); err != nil {
		return err
	}
	fmt.Println("acked", name)
	if _, err := items.PutString(ctx, "kept."+name, name); err != nil {
		return err
	}
	fmt.Println("put", name)
	if err := items.Delete(ctx, "gone."+name); err != nil {
		return err
	}
	fmt.Println("deleted", name)
	meta := jetstream.ObjectMeta{Name: name, Opts: &jetstream.ObjectMetaOptions{ChunkSize: 1500}}
	if _, err := files.Put(ctx, meta, strings.NewReader(content(name))); err != nil {
		return err
	}
	fmt.Println("stored", name)
	return nil
}

func watch(watcher jetstream.KeyWatcher) {
	for entry := range watcher.Updates() {
		if entry != nil && entry.Operation() == jetstream.KeyValuePut {
			fmt.Println("saw_value", string(entry.Value()))
		} else if entry != nil {
			fmt.Println("saw_marker", strings.TrimPrefix(entry.Key(), "gone."))
		}
	}
	log.Fatal("the watcher has ended")
}

func work(js jetstream.JetStream) {
	items, files := must(js.KeyValue(ctx, "items")), must(js.ObjectStore(ctx, "files"))
	must(must(js.Consumer(ctx, "JOBS", "workers")).Consume(func(job jetstream.Msg) {
		fmt.Println("done", string(job.Data()))
		if err := job.Ack(); err != nil {
			log.Print(err)
		}
	}, jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) { log.Print("worker: ", err) })))
	go watch(must(items.WatchAll(ctx)))
	for n := 1; ; n++ {
		if err := submit(js, items, files, fmt.Sprint(n)); err != nil {
			log.Print(n, ": ", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func read(js jetstream.JetStream) {
	items, files := must(js.KeyValue(ctx, "items")), must(js.ObjectStore(ctx, "files"))
	for _, key := range must(items.Keys(ctx)) {
		if value := string(must(items.Get(ctx, key)).Value()); key == "kept."+value {
			fmt.Println("key", value)
		}
	}
	for _, name := range os.Args[3:] {
		if must(files.GetString(ctx, name)) == content(name) {
			fmt.Println("object", name)
		}
	}
}

func main() {
	client := must(nats.Connect(os.Args[2], nats.MaxReconnects(-1), nats.ReconnectWait(200*time.Millisecond),
		nats.LameDuckModeHandler(func(*nats.Conn) { fmt.Println("lame duck") })))
	defer client.Close()
	steps := map[string]func(jetstream.JetStream){"create": create, "work": work, "read": read}
	steps[os.Args[1]](must(jetstream.New(client)))
}
