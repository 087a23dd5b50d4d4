// The Go client's driver for the table of holders. ../README.md has the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"tenure.invalid/tenure"
)

var (
	apart = flag.Bool("apart", false, "each hold has its own client, as if it were a process")
	ttl   = flag.Duration("ttl", 10*time.Second, "the TTL of each lease")
	mu    sync.Mutex // makes each line true when it is printed
	locks = map[string]*tenure.Lock{}
)

func newClient() *tenure.Client {
	client, err := tenure.New(tenure.Config{Address: flag.Arg(0)})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func hold(client *tenure.Client, id, kind, key string, limit int, wait time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	o := tenure.Options{TTL: *ttl}
	var lock *tenure.Lock
	var err error
	switch kind {
	case "semaphore":
		o.Limit = limit
	case "quota":
		key, o.Permits = id, []tenure.Permit{{Key: key, Limit: 1}, {Key: "all", Limit: limit}}
	}
	if kind == "election" {
		lock, err = client.Campaign(ctx, key, id, o)
	} else {
		lock, err = client.Lock(ctx, key, o)
	}
	if err != nil {
		fmt.Println("failed", id, err)
		return
	}
	mu.Lock()
	locks[id] = lock
	fmt.Println("in", id, lock.Token())
	mu.Unlock()
	<-lock.Context().Done()
	if errors.Is(lock.Err(), tenure.ErrLost) {
		fmt.Println("lost", id, lock.Err())
	}
}

func main() {
	flag.Parse()
	client := newClient()
	defer client.Close()
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		var order, id, kind, key string
		var limit, waitMs int
		fmt.Sscan(orders.Text(), &order, &id, &kind, &key, &limit, &waitMs)
		mu.Lock()
		switch order {
		case "hold":
			if *apart {
				client = newClient()
			}
			go hold(client, id, kind, key, limit, time.Duration(waitMs)*time.Millisecond)
		case "check":
			line := []any{"holds"}
			for id, lock := range locks {
				if lock.Err() == nil {
					line = append(line, id)
				}
			}
			fmt.Println(line...)
		case "end":
			lock := locks[id]
			delete(locks, id)
			go func() {
				lock.Unlock()
				fmt.Println("out", id)
			}()
		}
		mu.Unlock()
	}
}
