package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"tenure.invalid/tenure"
)

// connect returns a client of the node that $TENURE_SOCKET names.
func connect() *tenure.Client {
	client, err := tenure.New(tenure.Config{Namespace: "examples"})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func ExampleClient_Lock() {
	client := connect()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	lock, err := client.Lock(ctx, "report", tenure.Options{TTL: 10 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	// Work under lock.Context(), and write with lock.Token().
	_, err = client.TryLock(ctx, "report", tenure.Options{})
	fmt.Println("a second holder is refused:", errors.Is(err, tenure.ErrRefused))
	fmt.Println("held to the end:", lock.Unlock() == nil)
	// Output:
	// a second holder is refused: true
	// held to the end: true
}

func ExampleClient_Do_semaphore() {
	client := connect()
	defer client.Close()

	err := client.Do(context.Background(), "builds", tenure.Options{Limit: 3},
		func(ctx context.Context, token uint64) error {
			fmt.Println("one of at most three builds")
			return ctx.Err() // not nil once the place is lost
		})
	if err != nil {
		log.Fatal(err)
	}
	// Output: one of at most three builds
}

func ExampleClient_TryLock_quota() {
	client := connect()
	defer client.Close()

	quota := tenure.Options{Permits: []tenure.Permit{
		{Key: "user/alice", Limit: 2},
		{Key: "jobs", Limit: 100},
	}}
	for _, job := range []string{"job-1", "job-2", "job-3"} {
		lock, err := client.TryLock(context.Background(), job, quota)
		if refusal, ok := errors.AsType[*tenure.Refusal](err); ok {
			fmt.Println(job, "finds", refusal.Key, refusal.Outcome)
			continue
		} else if err != nil {
			log.Fatal(err)
		}
		defer lock.Unlock()
		fmt.Println(job, "runs")
	}
	// Output:
	// job-1 runs
	// job-2 runs
	// job-3 finds user/alice FULL
}

func ExampleClient_Observe() {
	client := connect()
	defer client.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	term, err := client.Campaign(ctx, "scheduler", "host1:8080", tenure.Options{})
	if err != nil {
		log.Fatal(err)
	}
	err = client.Observe(ctx, "scheduler", func(leader *tenure.Lease) {
		if leader != nil {
			fmt.Printf("%s leads\n", leader.Meta)
			term.Unlock() // resigns
		} else {
			fmt.Println("nobody leads")
			cancel()
		}
	})
	fmt.Println(err)
	// Output:
	// host1:8080 leads
	// nobody leads
	// context canceled
}

func ExampleGrant_Teardown() {
	client := connect()
	defer client.Close()
	ctx := context.Background()

	grant, err := client.Take(ctx, "sandbox-7", tenure.Options{})
	if err != nil {
		log.Fatal(err)
	}
	marker, err := grant.Teardown(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer marker.Unlock()
	// Destroy the sandbox under marker.Context(). Meanwhile nobody can have it:
	_, err = client.Take(ctx, "sandbox-7", tenure.Options{})
	fmt.Println(errors.Is(err, tenure.ErrRefused))
	// Output: true
}
