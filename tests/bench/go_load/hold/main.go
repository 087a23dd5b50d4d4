// Holds locks with a TTL of 10 s, each on its own client with the library's default options:
//
//	hold tenure URL
//	hold etcd URL,URL,URL
//
// The program prints "ready" when it has all locks, and at the end of its input how many of them
// the library has reported as lost. It logs each loss.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"tenure.invalid/tenure"
)

const (
	holders = 12
	ttl     = 10 * time.Second
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// lock acquires the key, and returns a channel that is closed when the lock is lost.
func lock(system, address, key string) <-chan struct{} {
	if system == "tenure" {
		client := must(tenure.New(tenure.Config{Address: address, Namespace: "bench"}))
		return must(client.Lock(context.Background(), key, tenure.Options{TTL: ttl})).Context().Done()
	}
	client := must(etcd.New(etcd.Config{Endpoints: strings.Split(address, ",")}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds()))))
	if err := concurrency.NewMutex(session, key).Lock(context.Background()); err != nil {
		log.Fatal(err)
	}
	return session.Done()
}

func main() {
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	watchdog := time.AfterFunc(time.Minute, func() { log.Fatal("the locks are not granted") })
	var lost atomic.Int32
	var granted sync.WaitGroup
	granted.Add(holders)
	for number := range holders {
		go func() {
			key := fmt.Sprintf("job-%d", number)
			ended := lock(os.Args[1], os.Args[2], key)
			granted.Done()
			<-ended
			lost.Add(1)
			log.Println("lost", key)
		}()
		// Both libraries renew after a third of the TTL, so a fault meets some holder at its worst moment.
		time.Sleep(ttl / 3 / holders)
	}
	granted.Wait()
	watchdog.Stop()
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
	fmt.Println(lost.Load())
}
