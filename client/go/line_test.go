// Tests of crowds, of which only the front of each line waits at the node.

package tenure_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

// front is how many waiters for a plain lock have a ticket.
const front = 17

func awaitLine(t *testing.T, c *tenure.Client, count int) {
	t.Helper()
	eventually(t, func() bool { return tenure.InLine(c) == count })
}

// startCrowd starts count waiters, each of which unlocks at once and then sends its result.
func startCrowd(ctx context.Context, c *tenure.Client, key string, o tenure.Options, count int) <-chan result {
	results := make(chan result, count)
	for range count {
		go func() {
			l, err := c.Lock(ctx, key, o)
			if err == nil {
				err = l.Unlock()
			}
			results <- result{l, err}
		}()
	}
	return results
}

func (n node) writes(t *testing.T) int {
	var metrics struct {
		Count int `json:"tenure_raft_commands_applied_total"`
	}
	must(t, json.Unmarshal(n.run(t, "metrics", "--json"), &metrics))
	return metrics.Count
}

func TestLongLineWritesLittle(t *testing.T) {
	t.Parallel()
	const count = 300
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "key", none)
	before := n.writes(t)
	results := startCrowd(background, c, "key", none, count)
	awaitLine(t, c, count)
	eventually(t, func() bool { return n.describe(t, "key").Waiting >= front })
	if tickets, writes := n.describe(t, "key").Waiting, n.writes(t)-before; tickets != front || writes >= count {
		t.Errorf("%d waiters that stand still have %d tickets, after %d writes", count, tickets, writes)
	}
	must(t, held.Unlock())
	for range count {
		must(t, receive(t, results).err)
	}
	if writes := n.writes(t) - before; writes < 2*count || writes > 5*count {
		t.Errorf("%d holds took %d writes", count, writes)
	}
	awaitLine(t, c, 0)
}

func TestLoneWaiterPassesTheBackOfAnotherClientsLine(t *testing.T) {
	const count = 60
	c, key := begin(t)
	held := lock(t, c, key, none)
	results := startCrowd(background, c, key, none, count)
	awaitLine(t, c, count)
	eventually(t, func() bool { return shared.describe(t, key).Waiting >= front })
	other := tenuretest.NewClient(t, shared.socket())
	wait := startLock(background, other, key, none)
	eventually(t, func() bool { return shared.describe(t, key).Waiting > front })
	must(t, held.Unlock())
	lone, ahead := receive(t, wait), 0
	must(t, lone.err)
	must(t, lone.lock.Unlock())
	for range count {
		r := receive(t, results)
		if must(t, r.err); r.lock.Token() < lone.lock.Token() {
			ahead++
		}
	}
	if ahead != front {
		t.Fatalf("%d went ahead of it", ahead)
	}
}

func TestReadersAndWritersKeepTheirOrderInLine(t *testing.T) {
	c, key := begin(t)
	held := lock(t, c, key, none)
	ctx, cancel := context.WithCancel(background)
	startCrowd(ctx, c, key, none, front+1)
	awaitLine(t, c, front+1)
	var waits []<-chan result
	for i := range 30 {
		waits = append(waits, startCrowd(background, c, key, tenure.Options{Shared: i%3 != 0}, 1))
		awaitLine(t, c, front+1+len(waits))
	}
	cancel() // Many move up at once.
	awaitLine(t, c, len(waits))
	must(t, held.Unlock())
	var latest, latestWriter uint64
	for i, wait := range waits {
		r := receive(t, wait)
		must(t, r.err)
		token, isWriter := r.lock.Token(), i%3 == 0
		if token < latestWriter || isWriter && token < latest {
			t.Fatalf("waiter %d has passed an earlier one", i)
		}
		if latest = max(latest, token); isWriter {
			latestWriter = token
		}
	}
}

func TestBackOfALineHearsOfErrors(t *testing.T) {
	c, key := begin(t)
	lock(t, c, key, none)
	results := startCrowd(background, c, key, none, 2*front)
	awaitLine(t, c, 2*front)
	_, err := c.Lock(within(t, 50*time.Millisecond), key, none)
	wantError(t, err, context.DeadlineExceeded)
	for _, bad := range []tenure.Permit{
		{Key: key, Limit: 2, Weight: 3}, {Key: key, Limit: -1}, {Key: key, Weight: -1}, {Key: key, Limit: 2, Exclusive: true},
	} {
		_, err = c.Lock(within(t, hangLimit), "", tenure.Options{Permits: []tenure.Permit{bad}})
		wantError(t, err, tenure.ErrInvalid)
	}
	must(t, c.Close())
	for range 2 * front {
		wantError(t, receive(t, results).err, tenure.ErrClosed)
	}
	awaitLine(t, c, 0)
}

func TestWrongAddressFailsTheBackOfALine(t *testing.T) {
	t.Parallel()
	c := tenuretest.NewClient(t, t.TempDir()+"/s")
	startCrowd(within(t, 2*hangLimit), c, "key", none, front) // With a deadline, these go on waiting.
	awaitLine(t, c, front)
	wantError(t, receive(t, startLock(background, c, "key", none)).err, tenure.ErrUnavailable, "start tenured")
}

func TestMoreWaitersThanTicketsWait(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.run(t, "cluster", "set", "tickets_per_key_max", "4")
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "key", none)
	results := startCrowd(background, c, "key", none, 2*front)
	awaitLine(t, c, 2*front)
	n.awaitWaiting(t, "key", 4)
	must(t, held.Unlock())
	for range 2 * front {
		must(t, receive(t, results).err)
	}
}

// Each key has a line of its own, although all count towards one quota.
func TestCrowdOnManyKeysGetsMoreConnections(t *testing.T) {
	const count = 800 // more than one connection takes
	r, quota := newRelay(t, 0), t.Name()
	c := r.client(t)
	held := lock(t, c, quota, none)
	var waits []<-chan result
	for i := range count {
		o := tenure.Options{Permits: []tenure.Permit{{Key: quota}}}
		waits = append(waits, startCrowd(background, c, fmt.Sprint(quota, i), o, 1))
	}
	shared.awaitWaiting(t, quota, count)
	must(t, held.Unlock())
	for _, wait := range waits {
		must(t, receive(t, wait).err)
	}
	if connections := r.accepted.Load(); connections != 2 {
		t.Fatalf("%d connections", connections)
	}
}
