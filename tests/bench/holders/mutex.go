// The load of ../queue.c for etcd: callers that compete for one concurrency.Mutex. Each has a client
// and a session of its own.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

const sessionTTLS = 30

func playMutex(waiters, seconds string, urls []string) {
	count, _ := strconv.Atoi(waiters)
	length, _ := time.ParseDuration(seconds + "s")
	if count < 1 || length <= 0 {
		fail(errors.New("1 or more waiters, 1 s or more"))
	}
	time.AfterFunc(length+2*giveUpAfter, func() { fail(errors.New("etcd does not answer")) })
	sessions := make([]*concurrency.Session, count)
	for idx := range sessions {
		node, err := dialEtcd(urls[idx%len(urls)])
		fail(err)
		sessions[idx], err = concurrency.NewSession(node.(*etcdNode).client,
			concurrency.WithTTL(sessionTTLS))
		fail(err)
	}
	var measuring atomic.Bool
	var inside, turns atomic.Int64
	t, grants := &tally{}, make([]atomic.Int64, count)
	ctx, stop := context.WithCancel(context.Background())
	name := fmt.Sprintf("/lock-%d", os.Getpid())
	for idx, session := range sessions {
		go func(idx int, mutex *concurrency.Mutex) {
			for ctx.Err() == nil {
				asked := time.Now()
				err := mutex.Lock(ctx)
				alone := err != nil || inside.Add(1) == 1
				if turns.Add(1); measuring.Load() {
					t.add(time.Since(asked), alone, err)
					grants[idx].Add(1)
				}
				if err == nil {
					inside.Add(-1)
					_ = mutex.Unlock(ctx)
				}
			}
		}(idx, concurrency.NewMutex(session, name))
	}
	for turns.Load() < int64(count) {
		time.Sleep(10 * time.Millisecond)
	}
	fmt.Println()
	start := time.Now()
	measuring.Store(true)
	time.Sleep(length)
	measuring.Store(false)
	t.mutex.Lock()
	fewest := grants[0].Load()
	for idx := range grants {
		if own := grants[idx].Load(); own < fewest {
			fewest = own
		}
	}
	fail(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"ops": t.ops, "per_s": float64(t.ops) / time.Since(start).Seconds(),
		"p50_ms": t.msAt(500), "p99_ms": t.msAt(990),
		"least_share": float64(fewest) * float64(count) / float64(t.ops),
		"errors":      t.errors, "unexpected": t.unexpected,
	}))
	t.mutex.Unlock()
	stop()
	for _, session := range sessions {
		_ = session.Close()
	}
}
