// Runs a gocron job on one of many hosts, by electing one scheduler. The job prints its process's id.
// With a node in TENURE_SOCKET, start `go run .` twice.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.invalid/tenure"
)

type elector struct{ term atomic.Pointer[tenure.Lock] }

func (e *elector) IsLeader(context.Context) error {
	if term := e.term.Load(); term != nil {
		return term.Err()
	}
	return errors.New("not the leader")
}

// schedule runs the job every second while this process leads. The job should work under
// term.Context(), and fence its writes with term.Token().
func schedule(ctx context.Context, client *tenure.Client, job func(term *tenure.Lock)) error {
	e := new(elector)
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(e))
	if err != nil {
		return err
	}
	task := gocron.NewTask(func() { job(e.term.Load()) })
	if _, err := scheduler.NewJob(gocron.CronJob("* * * * * *", true), task); err != nil {
		return err
	}
	scheduler.Start()
	defer scheduler.Shutdown()
	for {
		term, err := client.Campaign(ctx, "cron", "", tenure.Options{TTL: 10 * time.Second})
		if err != nil {
			return err
		}
		e.term.Store(term)
		select {
		case <-term.Context().Done():
		case <-ctx.Done():
			// StopJobs waits 10 s, or as WithStopTimeout says.
			if err := scheduler.StopJobs(); err != nil {
				return err // A job still runs, so keep the lock.
			}
		}
		term.Unlock()
	}
}

func main() {
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log.Print(schedule(ctx, client, func(*tenure.Lock) { fmt.Println(os.Getpid()) }))
}
