// The crowd of the Go client. ../README.md has the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"tenure.invalid/tenure"
)

const (
	keptTTL   = 30 * time.Second
	callerTTL = 10 * time.Second
	pause     = 100 * time.Millisecond
)

func keep(client *tenure.Client, key string) {
	lock, err := client.Lock(context.Background(), key, tenure.Options{TTL: keptTTL})
	if err != nil {
		log.Fatal(err)
	}
	context.AfterFunc(lock.Context(), func() { fmt.Println("lost", key) })
	fmt.Println("kept", key)
}

func call(client *tenure.Client, id, key string, holds int) {
	fmt.Println("asks", id)
	for done := 0; done < holds; {
		lock, err := client.Lock(context.Background(), key, tenure.Options{TTL: callerTTL})
		if err != nil {
			fmt.Println("error", id, err)
			time.Sleep(pause)
			continue
		}
		if done++; done == 1 {
			fmt.Println("in", id)
		}
		if err = lock.Unlock(); err != nil {
			fmt.Println("error", id, err)
		}
	}
	fmt.Println("out", id)
}

func main() {
	client, err := tenure.New(tenure.Config{Address: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		var order, first, second string
		holds := 1
		fmt.Sscan(orders.Text(), &order, &first, &second, &holds)
		if order == "keep" {
			keep(client, first)
		} else {
			go call(client, first, second, holds)
		}
	}
}
