// The crowd of etcd's client; ../crowd/README.md has its protocol. All mutexes share one session,
// so each caller needs a key of its own.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const crowdPause = 100 * time.Millisecond

// A crowd has one session, and a new one when that has ended.
type crowd struct {
	client  *clientv3.Client
	mu      sync.Mutex
	session *concurrency.Session
}

func (c *crowd) liveSession() *concurrency.Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.session == nil || c.session.Ctx().Err() != nil {
		c.session, _ = concurrency.NewSession(c.client, concurrency.WithTTL(sessionTTLS))
	}
	return c.session
}

func (c *crowd) call(id, key string) {
	var mutex *concurrency.Mutex
	for {
		mutex = concurrency.NewMutex(c.liveSession(), "/"+key)
		err := mutex.Lock(context.Background())
		if err == nil {
			break
		}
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
	callers := &crowd{client: client}
	session := callers.liveSession()
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		var order, first, second string
		fmt.Sscan(orders.Text(), &order, &first, &second)
		if order != "keep" {
			go callers.call(first, second)
			continue
		}
		fail(concurrency.NewMutex(session, "/"+first).Lock(context.Background()))
		context.AfterFunc(session.Ctx(), func() { fmt.Println("lost", first) })
		fmt.Println("kept", first)
	}
}
