// Adds three apples to a counter that is backed up to an object store. Usage: backup STORE
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"mycorrizal"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node, err := mycorrizal.Open(mycorrizal.Options{Name: "backup", Store: os.Args[1]})
	check(err)
	check(node.WaitReady(ctx))
	carts, err := node.Bucket(ctx, "carts", "kind=durable level=object")
	check(err)
	total, err := carts.Increment(ctx, "apples", 3)
	check(err)
	fmt.Println(total, "apples")
	check(node.Close())
}
