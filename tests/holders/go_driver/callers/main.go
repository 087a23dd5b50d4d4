// The Go client's callers that give up. ../../callers_bed.py has the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"tenure.invalid/tenure"
)

type caller struct {
	client *tenure.Client
	grant  *tenure.Grant // nil unless the lock came from Claim
	lock   *tenure.Lock
}

// call first ends the caller's lease, since each lease of this client has its own owner.
func (c *caller) call(ctx context.Context, verb, key string, o tenure.Options) (err error) {
	if c.grant != nil {
		err = c.grant.Release(ctx)
	} else if c.lock != nil {
		err = c.lock.Unlock()
	}
	c.grant, c.lock = nil, nil
	switch verb {
	case "lock":
		c.lock, err = c.client.Lock(ctx, key, o)
	case "keep":
		if c.grant, err = c.client.Claim(ctx, key, o); err == nil {
			c.lock = c.grant.Keep()
		}
	}
	return err
}

func (c *caller) obey(order string) string {
	var verb, key string
	var ttlMs, deadlineMs, cancelUs time.Duration
	fmt.Sscan(order, &verb, &key, &ttlMs, &deadlineMs, &cancelUs)
	ctx, cancel := context.WithTimeout(context.Background(), deadlineMs*time.Millisecond)
	defer cancel()
	if cancelUs > 0 {
		defer time.AfterFunc(cancelUs*time.Microsecond, cancel).Stop()
	}
	var err error
	if verb != "holds" {
		err = c.call(ctx, verb, key, tenure.Options{TTL: ttlMs * time.Millisecond})
	}
	switch {
	case c.lock != nil && c.lock.Err() == nil:
		return "yes"
	case errors.Is(err, tenure.ErrUnknown):
		return "unknown"
	case err != nil && ctx.Err() != nil:
		return "cancelled"
	case errors.Is(err, tenure.ErrUnavailable):
		return "failed"
	}
	return "no"
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	client := must(tenure.New(tenure.Config{Address: os.Args[1]}))
	listener := must(net.Listen("unix", os.Getenv("CALLERS_SOCKET")))
	for {
		connection := must(listener.Accept())
		go func() {
			c := caller{client: client}
			for orders := bufio.NewScanner(connection); orders.Scan(); {
				fmt.Fprintln(connection, c.obey(orders.Text()))
			}
		}()
	}
}
