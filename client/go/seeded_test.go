// Tests whose calls, TTLs and delays are drawn. A seed does not fix the order of the goroutines.

package tenure_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tenure.invalid/tenure"
)

var seed = flag.Int64("seed", 1, "of the seeded tests")

func dice(number int) *rand.Rand { return rand.New(rand.NewSource(*seed<<16 + int64(number))) }

func drawTime(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Int63n(int64(limit)))
}

// drawLock gets the key in a drawn way, or fails to. Take is left out, as it ends another's lease.
func drawLock(rng *rand.Rand, c *tenure.Client, key string) (*tenure.Lock, error) {
	o, limit := tenure.Options{TTL: time.Hour}, hangLimit
	way := rng.Intn(5)
	if rng.Intn(4) == 0 {
		limit = drawTime(rng, 5*time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(background, limit)
	defer cancel()
	if way < 3 {
		return []func(context.Context, string, tenure.Options) (*tenure.Lock, error){
			c.Lock, c.TryLock, c.Teardown}[way](ctx, key, o)
	}
	g, err := c.Claim(ctx, key, o)
	if err != nil {
		return nil, err
	} else if way == 3 {
		return g.Keep(), nil
	}
	return g.Teardown(background)
}

func TestSeededCallersOfOneClientShareNoLease(t *testing.T) {
	t.Parallel()
	onBothPaths(t, func(t *testing.T, c *tenure.Client, key string) {
		var inside atomic.Int32
		var tokens sync.Map
		var callers sync.WaitGroup
		for number := range 3 {
			callers.Go(func() {
				rng := dice(number)
				for turns := 0; turns < 15 && !t.Failed(); time.Sleep(drawTime(rng, 5*time.Millisecond)) {
					l, err := drawLock(rng, c, key)
					if errors.Is(err, tenure.ErrRefused) || errors.Is(err, context.DeadlineExceeded) {
						continue
					} else if err != nil {
						t.Error(err)
						return
					}
					turns++
					if _, isShared := tokens.LoadOrStore(l.Token(), true); inside.Add(1) > 1 || isShared {
						t.Errorf("two callers hold the key, one with token %d", l.Token())
					}
					time.Sleep(drawTime(rng, 5*time.Millisecond))
					inside.Add(-1)
					if err := l.Unlock(); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()
	})
}

// The node has answered at least the relay's delay before a call returns. So at most 99 % of the
// TTL, less that delay, may be left then. A busy machine only leaves less.
func TestSeededDeadlinesKeepTheirMargin(t *testing.T) {
	t.Parallel()
	for number := range 6 {
		rng := dice(number)
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			rival, key := begin(t)
			ttl := (time.Minute + drawTime(rng, time.Hour)).Truncate(time.Second)
			delay := drawTime(rng, 100*time.Millisecond)
			c, began := newRelay(t, delay).client(t), time.Now()
			check := func(g *tenure.Grant, what string) {
				left, sure := g.Left(), ttl-ttl/100
				if left > sure-delay || left < sure-time.Since(began) {
					t.Errorf("%v are left after %s, with a TTL of %v and a delay of %v", left, what, ttl, delay)
				}
			}
			var held *tenure.Lock
			if rng.Intn(3) > 0 {
				held = lock(t, rival, key, none)
			}
			waiting := startLock(background, c, key, tenure.Options{TTL: ttl})
			if held != nil {
				shared.awaitWaiting(t, key, 1)
				time.Sleep(drawTime(rng, time.Second))
				must(t, held.Unlock())
			}
			got := receive(t, waiting)
			must(t, got.err)
			g := tenure.GrantOf(got.lock)
			check(g, "the grant")
			began = time.Now()
			must(t, g.Renew(background))
			check(g, "a renewal")
		})
	}
}
