// Writes with go-redis in a transaction and in a script, and publishes each number to a subscriber.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

var script = redis.NewScript("return redis.call('set', KEYS[1], ARGV[1])")

func write(ctx context.Context, client redis.UniversalClient, n int) error {
	transaction := client.TxPipeline()
	transaction.Set(ctx, fmt.Sprint("plain:", n), n, time.Hour)
	if _, err := transaction.Exec(ctx); err != nil {
		return err
	}
	if err := script.Run(ctx, client, []string{fmt.Sprint("script:", n)}, n).Err(); err != nil {
		return err
	}
	fmt.Println("acked", n)
	return client.Publish(ctx, "items", n).Err()
}

func main() {
	ctx := context.Background()
	options := redis.UniversalOptions{Addrs: strings.Split(os.Args[2], ",")}
	if os.Args[1] == "sentinel" {
		options.MasterName = "mymaster"
	}
	client := redis.NewUniversalClient(&options)
	go func() {
		for message := range client.Subscribe(ctx, "items").Channel() {
			fmt.Println("done", message.Payload)
		}
	}()
	for n := 1; ; n++ {
		if err := write(ctx, client, n); err != nil {
			log.Print(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
