// A service that runs until its standard input ends.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"mycorrizal"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	node, err := mycorrizal.Open(mycorrizal.Options{Name: "hello"})
	check(err)
	check(node.WaitReady(context.Background()))
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
	check(node.Close())
}
