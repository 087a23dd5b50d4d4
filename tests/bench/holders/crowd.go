// The crowd of etcd's client; ../crowd/README.md has its protocol. All mutexes share one session,
// so each caller needs a key of its own.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const crowdPause = 100 * time.Millisecond

func callMutex(mutex *concurrency.Mutex, id string) {
	for err := mutex.Lock(context.Background()); err != nil; err = mutex.Lock(context.Background()) {
		fmt.Println("error", id, err)
		time.Sleep(crowdPause)
	}
	fmt.Println("in", id)
	if err := mutex.Unlock(context.Background()); err != nil {
		fmt.Println("error", id, err)
	}
	fmt.Println("out", id)
}

func playCrowd(urls []string) {
	client, err := clientv3.New(clientv3.Config{Endpoints: urls, Logger: zap.NewNop()})
	fail(err)
	session, err := concurrency.NewSession(client, concurrency.WithTTL(sessionTTLS))
	fail(err)
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		var order, first, second string
		fmt.Sscan(orders.Text(), &order, &first, &second)
		if order != "keep" {
			go callMutex(concurrency.NewMutex(session, "/"+second), first)
			continue
		}
		fail(concurrency.NewMutex(session, "/"+first).Lock(context.Background()))
		context.AfterFunc(session.Ctx(), func() { fmt.Println("lost", first) })
		fmt.Println("kept", first)
	}
}
