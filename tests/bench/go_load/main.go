// Measures goroutines on one client:
//
//	go_load take|lock|queue tenure|redis|redis-wait|etcd SECONDS ADDRESS
//
// A take writes the key whoever has it, unless it has a teardown marker. A lock is an acquisition
// and its release. For both, 64 goroutines each have a key of their own. In a queue, 200 goroutines
// lock one key. With redis-wait, each command has WAIT 1 0 behind it in one pipeline. After a
// warm-up the program prints an empty line, and at the end one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"tenure.invalid/tenure"
)

const (
	goroutines = 64
	waiters    = 200
	ttl        = 30 * time.Second
	warmUp     = 200 * time.Millisecond
)

var ctx = context.Background()

// take is the script of ../load.c.
var take = redis.NewScript(`local held = redis.call('GET', KEYS[1])
if held and held:sub(1, 4) == 'del:' then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1`)

// waiter is a hook that sends each command of a client through another one, with WAIT behind it.
// WAIT counts only the writes of its own connection, which a pipeline guarantees.
type waiter struct{ through *redis.Client }

func (waiter) DialHook(next redis.DialHook) redis.DialHook { return next }

func (waiter) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (w waiter) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, command redis.Cmder) error {
		pipeline := w.through.Pipeline()
		_ = pipeline.Process(ctx, command) // This only queues it.
		pipeline.Do(ctx, "WAIT", 1, 0)
		_, err := pipeline.Exec(ctx)
		return err
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect returns the operation of a workload on one system.
func connect(workload, system, address string) func(key string) error {
	switch system {
	case "tenure":
		client, options := must(tenure.New(tenure.Config{Address: address, Namespace: "bench"})), tenure.Options{TTL: ttl}
		if workload == "take" {
			return func(key string) error { _, err := client.Take(ctx, key, options); return err }
		}
		return func(key string) error {
			lock, err := client.Lock(ctx, key, options)
			if err != nil {
				return err
			}
			return lock.Unlock()
		}
	case "redis", "redis-wait":
		dial := func() *redis.Client { // The default pool has fewer connections than we have goroutines.
			return redis.NewClient(&redis.Options{Network: "unix", Addr: address, PoolSize: goroutines})
		}
		client := dial()
		if system == "redis-wait" {
			client.AddHook(waiter{dial()})
		}
		if workload == "take" {
			return func(key string) error {
				return take.Run(ctx, client, []string{key}, "owner", ttl.Milliseconds()).Err()
			}
		}
		locks := redsync.New(goredis.NewPool(client))
		return func(key string) error {
			mutex := locks.NewMutex(key, redsync.WithExpiry(ttl))
			if err := mutex.LockContext(ctx); err != nil {
				return err
			}
			_, err := mutex.UnlockContext(ctx)
			return err
		}
	}
	client := must(etcd.New(etcd.Config{Endpoints: []string{address}}))
	newSession := func() *concurrency.Session {
		return must(concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds()))))
	}
	if workload == "lock" { // One session serves all locks, so that etcd grants no lease for each.
		session := newSession()
		return func(key string) error { return lockEtcd(session, key) }
	}
	// Mutexes of one session do not exclude each other, so each waiter borrows a session.
	sessions := make(chan *concurrency.Session, waiters)
	for range waiters {
		sessions <- newSession()
	}
	return func(key string) error {
		session := <-sessions
		defer func() { sessions <- session }()
		return lockEtcd(session, key)
	}
}

func lockEtcd(session *concurrency.Session, key string) error {
	mutex := concurrency.NewMutex(session, key)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

// keysOf returns the key of each goroutine.
func keysOf(workload string) []string {
	if workload == "queue" {
		return slices.Repeat([]string{fmt.Sprintf("go-%d", os.Getpid())}, waiters)
	}
	keys := make([]string, goroutines)
	for number := range keys {
		keys[number] = fmt.Sprintf("go-%d-%d", os.Getpid(), number)
	}
	return keys
}

// play returns the times of the operations that succeeded, and how many failed.
func play(operation func(key string) error, keys []string, length time.Duration) (times []time.Duration, errors int) {
	var mu sync.Mutex
	var group sync.WaitGroup
	end := time.Now().Add(length)
	for _, key := range keys {
		group.Go(func() {
			var own []time.Duration
			failed := 0
			for began := time.Now(); began.Before(end); {
				err := operation(key)
				ended := time.Now()
				if err == nil {
					own = append(own, ended.Sub(began))
				} else {
					failed++
				}
				began = ended
			}
			mu.Lock()
			defer mu.Unlock()
			times, errors = append(times, own...), errors+failed
		})
	}
	group.Wait()
	return times, errors
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func main() {
	operation, keys := connect(os.Args[1], os.Args[2], os.Args[4]), keysOf(os.Args[1])
	length := time.Duration(must(strconv.ParseFloat(os.Args[3], 64)) * float64(time.Second))
	play(operation, keys, warmUp)
	fmt.Println()
	began, used := time.Now(), processorTime()
	times, errors := play(operation, keys, length)
	took, used := time.Since(began), processorTime()-used
	if len(times) == 0 {
		log.Fatal("no operation succeeded")
	}
	slices.Sort(times)
	json.NewEncoder(os.Stdout).Encode(map[string]any{
		"ops": len(times), "per_s": float64(len(times)) / took.Seconds(), "errors": errors, "unexpected": 0,
		"p50_ms": times[len(times)/2].Seconds() * 1e3, "p99_ms": times[len(times)*99/100].Seconds() * 1e3,
		"client_us": used.Seconds() * 1e6 / float64(len(times)),
	})
}
