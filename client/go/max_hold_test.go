package tenure_test

import (
	"context"
	"math"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestMaxHoldFreesTheKeyOfAHungHolder(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]tenure.Options{
		"below the TTL": {TTL: time.Hour, MaxHold: 300 * time.Millisecond},
		"above the TTL": {TTL: 2 * time.Second, MaxHold: 2500 * time.Millisecond},
		"semaphore":     {TTL: time.Hour, MaxHold: 300 * time.Millisecond, Limit: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, began := tenuretest.NewClient(t, shared.socket()), time.Now()
			err := c.Do(background, t.Name(), o, func(ctx context.Context, _ uint64) error {
				rival := lock(t, c, t.Name(), tenure.Options{Limit: o.Limit})
				select {
				case <-ctx.Done():
				default:
					t.Error("the rival has the key, and the holder was not told")
				}
				if held := time.Since(began); held < o.MaxHold {
					t.Errorf("the lease ended after %v", held)
				}
				return rival.Unlock()
			})
			wantError(t, err, tenure.ErrLost, "(cause: max_hold)")
		})
	}
}

func TestMaxHoldReleasesBeforeTheTTL(t *testing.T) {
	t.Parallel()
	c := tenuretest.NewClient(t, shared.socket())
	l := lock(t, c, t.Name(), tenure.Options{MaxHold: 50 * time.Millisecond})
	lock(t, c, t.Name(), tenure.Options{})
	if cause := tenure.GrantOf(l).Cause(background); cause != "released" {
		t.Fatal(cause)
	}
}

func TestMaxHoldCountsFromTheGrant(t *testing.T) {
	t.Parallel()
	c, o := tenuretest.NewClient(t, shared.socket()), tenure.Options{MaxHold: 300 * time.Millisecond}
	first := lock(t, c, t.Name(), tenure.Options{MaxHold: math.MaxInt64})
	waiter := startLock(background, c, t.Name(), o)
	time.Sleep(2 * o.MaxHold)
	freed := time.Now()
	must(t, first.Unlock())
	second := receive(t, waiter)
	must(t, second.err)
	receive(t, second.lock.Context().Done())
	if held := time.Since(freed); held < o.MaxHold {
		t.Fatalf("the lease ended after %v", held)
	}
}

func TestMaxHoldEndsALockWhoseNodeIsPaused(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	l := lock(t, c, "k", tenure.Options{TTL: time.Hour, MaxHold: time.Second})
	n.signal(syscall.SIGSTOP)
	receive(t, l.Context().Done())
	n.signal(syscall.SIGCONT)
	rival := lock(t, c, "k", tenure.Options{})
	wantError(t, l.Unlock(), tenure.ErrLost, "(cause: max_hold)")
	must(t, rival.Unlock())
}

func TestMaxHoldLockNoticesATakeInItsLastTTL(t *testing.T) {
	t.Parallel()
	c := tenuretest.NewClient(t, shared.socket())
	l := lock(t, c, t.Name(), tenure.Options{TTL: time.Hour, MaxHold: 8 * time.Second})
	_, err := c.Take(background, t.Name(), tenure.Options{})
	must(t, err)
	receive(t, l.Context().Done())
	wantError(t, l.Unlock(), tenure.ErrLost, "(cause: taken by")
}

// Wherever the process is paused, the key is soon free, but not while the holder relies on it.
func TestMaxHoldRenewalsEndTheLeaseASecondAfterTheLimit(t *testing.T) {
	t.Parallel()
	const maxHold = 8 * time.Second
	c, asked := tenuretest.NewClient(t, shared.socket()), time.Now()
	l := lock(t, c, t.Name(), tenure.Options{TTL: time.Hour, MaxHold: maxHold})
	granted, ttls := time.Now(), map[int]bool{}
	for ; ; time.Sleep(300 * time.Millisecond) {
		before := time.Now()
		lease := shared.describe(t, t.Name()).Lease
		if l.Err() != nil {
			break
		}
		left := time.Duration(lease.LeftMs) * time.Millisecond
		ttls[lease.TTLMs] = true
		if end := time.Since(asked) + left; end < maxHold {
			t.Fatalf("the lease ends after only %v", end)
		}
		if end := before.Sub(granted) + left; end > maxHold+2*time.Second {
			t.Fatalf("the lease lasts for %v", end)
		}
	}
	if len(ttls) != 3 { // Each renewal has a shorter TTL.
		t.Errorf("got the TTLs %v, want those of a grant and two renewals", ttls)
	}
	wantError(t, l.Unlock(), tenure.ErrLost, "(cause: max_hold)")
}

func TestMaxHoldRefusesBadValues(t *testing.T) {
	t.Parallel()
	c := tenuretest.NewClient(t, shared.socket())
	for _, bad := range []time.Duration{-time.Second, 30} {
		_, err := c.Lock(background, t.Name(), tenure.Options{MaxHold: bad})
		wantError(t, err, tenure.ErrInvalid, "MaxHold must be at least 10ms")
	}
	_, err := c.Teardown(background, t.Name(), tenure.Options{MaxHold: time.Second})
	wantError(t, err, tenure.ErrInvalid, "only Lock, TryLock, Do and Campaign")
}
