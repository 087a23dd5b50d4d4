// Tests that a client adds little to the load of a cluster in trouble (protocol.md, 3.3).

package tenure_test

import (
	"math"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestOutageOfAllNodesClosesNoConnection(t *testing.T) {
	beginSlow(t)
	r := newRelay(t, 0)
	c := r.client(t)
	lock(t, c, t.Name(), hour)
	before := r.accepted.Load()
	r.frozen.Store(math.MaxInt32)
	taken := make(chan error, 1)
	go func() {
		_, err := c.Take(within(t, hangLimit), t.Name()+"/taken", hour)
		taken <- err
	}()
	eventually(t, func() bool { return r.accepted.Load() > before })
	r.thawed.Store(before)
	must(t, receive(t, taken)) // A take is not repeated, so only the old connection has its outcome.
}

func TestOutageCostsObserversFewConnections(t *testing.T) {
	const observers = 10
	const connectionsMax = 100 // 64 for a balancer to count, and a few for each observer
	cluster := newTrio(t)
	r := newRelayTo(t, cluster.node, 0)
	c := tenuretest.NewClient(t, "tenure://"+r.address+"?token_file="+cluster.token(t))
	ctx := within(t, 4*hangLimit) // Without a deadline, Observe gives up on a slow first login.
	isHeld := make(chan bool, 4*observers)
	for range observers {
		go c.Observe(ctx, "key", func(leader *tenure.Lease) { isHeld <- leader != nil })
		receive(t, isHeld)
	}
	eventually(t, func() bool { return r.open.Load() > observers })

	cluster.signalEach(t, syscall.SIGSTOP, 2, 3)
	var most int32
	for end := time.Now().Add(12 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		most = max(most, r.open.Load())
	}
	cluster.signalEach(t, syscall.SIGCONT, 2, 3)
	if t.Logf("%d connections at most", most); most > connectionsMax {
		t.Fatalf("want at most %d", connectionsMax)
	}
	lock(t, c, "key", hour)
	for range observers {
		if !receive(t, isHeld) {
			t.Fatal("an observer has not seen the holder")
		}
	}
}
