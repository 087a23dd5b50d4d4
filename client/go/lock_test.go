// Tests of locks, leases and elections on a healthy node.

package tenure_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

var none tenure.Options

// begin lets a test run beside the others on the shared node. Its name is its key.
func begin(t *testing.T) (*tenure.Client, string) {
	t.Parallel()
	return tenuretest.NewClient(t, shared.socket()), t.Name()
}

func wantRefusal(t *testing.T, err error, outcome, key string) *tenure.Refusal {
	t.Helper()
	var refusal *tenure.Refusal
	if !errors.As(err, &refusal) || refusal.Outcome != outcome || refusal.Key != key {
		t.Fatalf("got %v, want %s at %s", err, outcome, key)
	}
	return refusal
}

func TestLockOutlastsItsContextAndTTL(t *testing.T) {
	c, key := begin(t)
	ctx, cancel := context.WithCancel(background)
	l, err := c.Lock(ctx, key, tenure.Options{TTL: 3 * time.Second})
	must(t, err)
	cancel()
	if _, err := c.TryLock(ctx, key, none); err != context.Canceled {
		t.Fatal(err)
	}
	if _, err := c.Lock(within(t, 4*time.Second), key, none); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	must(t, l.Context().Err())
	_, err = c.TryLock(background, key, none)
	if wantRefusal(t, err, "HELD", key).Holder.Token != l.Token() || errors.Is(err, tenure.ErrLost) {
		t.Fatal(err)
	}
	must(t, l.Unlock())
	must(t, l.Unlock())
	wantError(t, context.Cause(l.Context()), context.Canceled)
	if next := lock(t, c, key, none); next.Token() <= l.Token() {
		t.Fatal("the token has not grown")
	}
}

func TestGoroutinesStayWithinTheLimit(t *testing.T) {
	c, key := begin(t)
	for places, o := range map[int]tenure.Options{1: none, 3: {Limit: 7, Weight: 2}} {
		inside := make(chan struct{}, places)
		var group sync.WaitGroup
		for range 40 {
			group.Go(func() {
				err := c.Do(background, key, o, func(context.Context, uint64) error {
					select {
					case inside <- struct{}{}:
					default:
						return errors.New("one holder too many")
					}
					time.Sleep(5 * time.Millisecond)
					<-inside
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
	}
}

func TestWaitingWriterGoesBeforeLaterReaders(t *testing.T) {
	c, key := begin(t)
	read := tenure.Options{Shared: true}
	first, second := lock(t, c, key, read), lock(t, c, key, read)
	writer := startLock(background, c, key, none)
	shared.awaitWaiting(t, key, 1)
	_, err := c.TryLock(background, key, read)
	wantRefusal(t, err, "FULL", key)
	must(t, errors.Join(first.Unlock(), second.Unlock()))
	must(t, receive(t, writer).err)
}

func TestOneUsersBacklogBlocksNoOther(t *testing.T) {
	c, key := begin(t)
	all := tenure.Permit{Key: key + "/all", Limit: 3}
	for name, ask := range map[string]func(user string) (string, tenure.Options){
		"semaphore for all": func(user string) (string, tenure.Options) {
			return all.Key, tenure.Options{Limit: 3, Permits: []tenure.Permit{{Key: user, Limit: 1}}}
		},
		"semaphore for the user": func(user string) (string, tenure.Options) {
			return user, tenure.Options{Limit: 1, Permits: []tenure.Permit{all}}
		},
		"permits alone": func(user string) (string, tenure.Options) {
			return "", tenure.Options{Permits: []tenure.Permit{{Key: user, Limit: 1}, all}}
		},
	} {
		alice, o := ask(key + "/alice")
		held := lock(t, c, alice, o)
		ctx, cancel := context.WithCancel(background)
		for range 4 {
			startLock(ctx, c, alice, o)
		}
		shared.awaitWaiting(t, key+"/alice", 4)
		bob, o := ask(key + "/bob")
		entered, err := c.TryLock(background, bob, o)
		if err != nil {
			t.Fatal(name, err)
		}
		cancel()
		must(t, errors.Join(entered.Unlock(), held.Unlock()))
		eventually(t, func() bool { return isFree(t, key+"/alice") })
	}
}

func isFree(t *testing.T, key string) bool {
	d := shared.describe(t, key)
	return d.Lease == nil && d.Holding == 0 && d.Waiting == 0
}

func TestTakeEndsTheHoldersContext(t *testing.T) {
	c, key := begin(t)
	var taker *tenure.Grant
	err := c.Do(background, key, tenure.Options{TTL: 3 * time.Second}, func(ctx context.Context, token uint64) (err error) {
		taker, err = c.Take(background, key, none)
		must(t, err)
		receive(t, ctx.Done())
		wantError(t, context.Cause(ctx), tenure.ErrLost, "LOST")
		return nil
	})
	wantError(t, err, tenure.ErrLost)
	must(t, taker.Renew(background))
}

func TestUnlockReportsAnUnnoticedLoss(t *testing.T) {
	c, key := begin(t)
	l := lock(t, c, key, tenure.Options{TTL: time.Hour})
	taker, err := c.Take(background, key, none)
	must(t, err)
	wantError(t, l.Unlock(), tenure.ErrLost)
	must(t, taker.Release(background))
	must(t, taker.Release(background))
	wantError(t, taker.Renew(background), tenure.ErrLost)
}

func TestDoUnlocksAfterAPanic(t *testing.T) {
	c, key := begin(t)
	defer func() {
		if recover() == nil || !isFree(t, key) {
			t.Error("no panic, or the key is held")
		}
	}()
	c.Do(background, key, none, func(context.Context, uint64) error { panic("work") })
}

func TestGrantExpiresNoEarlierThanItSays(t *testing.T) {
	c, key := begin(t)
	g, err := c.Claim(background, key, tenure.Options{TTL: 2 * time.Second, Meta: []byte{0, 0xff}})
	must(t, err)
	if lease, err := c.Holder(background, key); err != nil || lease.Token != g.Token() || string(lease.Meta) != "\x00\xff" {
		t.Fatal(lease, err)
	}
	if lock(t, c, key, none); g.Left() != 0 {
		t.Fatal("two holders")
	}
	wantError(t, g.Renew(background), tenure.ErrLost)
	_, err = g.Teardown(background)
	wantError(t, err, tenure.ErrLost)
}

func TestTeardownRefusesEveryone(t *testing.T) {
	c, key := begin(t)
	g, err := c.Take(background, key, tenure.Options{TTL: 3 * time.Second})
	must(t, err)
	kept := g.Keep()
	marker, err := g.Teardown(background)
	must(t, err)
	wantError(t, kept.Unlock(), tenure.ErrLost) // It must not release the marker.
	_, err = c.Lock(within(t, 4*time.Second), key, none)
	wantError(t, err, context.DeadlineExceeded)
	_, err = c.Take(background, key, none)
	if !wantRefusal(t, err, "TEARDOWN", key).Holder.Teardown {
		t.Error("the holder is no marker")
	}
	_, err = c.Teardown(background, key, none)
	wantRefusal(t, err, "HELD", key)
	eventually(t, func() bool { return shared.describe(t, key).Waiting == 0 })
	must(t, marker.Unlock())
	_, err = c.Teardown(background, key, tenure.Options{Grace: 5 * time.Minute})
	wantRefusal(t, err, "GRACE", key)
}

func TestObserveFollowsTheLeaders(t *testing.T) {
	c, key := begin(t)
	ctx, cancel := context.WithCancel(background)
	leaders, ended := make(chan string, 10), make(chan error)
	go func() {
		ended <- c.Observe(ctx, key, func(leader *tenure.Lease) {
			if leader == nil {
				leader = &tenure.Lease{Meta: []byte("nobody")}
			}
			leaders <- string(leader.Meta)
		})
	}()
	expect := func(want string) {
		t.Helper()
		if got := receive(t, leaders); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	expect("nobody")
	for _, name := range []string{"a", "b"} {
		lock(t, c, key+name, none) // another key with the same prefix
		term, err := c.Campaign(background, key, name, none)
		must(t, err)
		expect(name)
		must(t, term.Unlock())
		expect("nobody")
	}
	cancel()
	wantError(t, receive(t, ended), context.Canceled)
}

func TestObserveReportsALeaderOnceThroughARestart(t *testing.T) {
	t.Parallel()
	n, leaders := newNode(t), make(chan string, 10)
	n.run(t, "take", "boss", "--owner", "first", "--ttl", "1h")
	go tenuretest.NewClient(t, n.socket()).Observe(t.Context(), "boss", func(leader *tenure.Lease) {
		leaders <- leader.Owner
	})
	first := receive(t, leaders)
	must(t, n.stop())
	must(t, n.start())
	time.Sleep(3 * time.Second) // The observer connects again.
	n.run(t, "take", "boss", "--owner", "second", "--ttl", "1h")
	if second := receive(t, leaders); first != "first" || second != "second" {
		t.Fatalf("got the leaders %s and %s", first, second)
	}
}

func TestObserveReturnsTheContextsErrorAndCause(t *testing.T) {
	c, key := begin(t)
	cause := errors.New("the caller's cause")
	ctx, cancel := context.WithCancelCause(background)
	defer cancel(nil)
	for range 2 { // The second call finds the context canceled.
		err := c.Observe(ctx, key, func(*tenure.Lease) { cancel(cause) })
		wantError(t, err, context.Canceled)
		wantError(t, err, cause)
	}
	ctx, stop := context.WithTimeoutCause(background, 100*time.Millisecond, cause)
	defer stop()
	err := tenuretest.NewClient(t, t.TempDir()+"/s").Observe(ctx, key, nil)
	for _, target := range []error{context.DeadlineExceeded, cause} {
		wantError(t, err, target)
	}
	ctx, stop = context.WithCancel(background)
	defer stop()
	if err := c.Observe(ctx, key, func(*tenure.Lease) { stop() }); err != context.Canceled {
		t.Fatalf("got %v, want the context's own error", err)
	}
}

func TestLossNamesTheCallersKey(t *testing.T) {
	c, key := begin(t)
	for name, ask := range map[string]func(name string) (string, tenure.Options){
		key + "/semaphore": func(name string) (string, tenure.Options) { return name, tenure.Options{Limit: 2} },
		key + "/read":      func(name string) (string, tenure.Options) { return name, tenure.Options{Shared: true} },
		key + "/quota": func(name string) (string, tenure.Options) {
			return "", tenure.Options{Permits: []tenure.Permit{{Key: name, Limit: 2}}}
		},
	} {
		asked, o := ask(name)
		g, err := c.Claim(background, asked, o)
		must(t, err)
		kept := g.Keep()
		_, err = c.Take(background, shared.describe(t, name).Holders[0].Key, none)
		must(t, err)
		wantRefusal(t, g.Renew(background), "LOST", name)
		wantRefusal(t, kept.Unlock(), "LOST", name)
		wantError(t, g.Renew(background), tenure.ErrLost, name)
	}
}

func TestEndOfAGrantEndsItsLocksAtOnce(t *testing.T) {
	c, key := begin(t)
	for how, end := range map[string]func(*tenure.Grant) error{
		"released": func(g *tenure.Grant) error { return g.Release(background) },
		"teardown": func(g *tenure.Grant) error { _, err := g.Teardown(background); return err },
	} {
		g, err := c.Claim(background, key+"/"+how[:1], none)
		must(t, err)
		first, second := g.Keep(), g.Keep()
		must(t, end(g))
		for _, l := range []*tenure.Lock{first, second, g.Keep()} {
			select {
			case <-l.Context().Done():
				wantError(t, l.Unlock(), tenure.ErrLost, how)
			default:
				t.Fatal("the context has outlasted the grant: ", how)
			}
		}
	}
}

func TestBadInputNamesItsCause(t *testing.T) {
	c, key := begin(t)
	for _, bad := range []struct {
		key, cause string
		o          tenure.Options
	}{
		{"", "key", none},
		{"", "key", tenure.Options{Limit: 2}},
		{strings.Repeat("k", 9<<20), "512", none},
		{"a\nb", "key", none},
		{key, "10ns", tenure.Options{TTL: 10}},
		{key, "TTL", tenure.Options{TTL: -time.Second}},
		{key, "TTL", tenure.Options{TTL: 25 * time.Hour}},
		{key, "Meta", tenure.Options{Meta: make([]byte, 1025)}},
		{key, "limit", tenure.Options{Limit: -1}},
		{key, "weight", tenure.Options{Limit: 2, Weight: 3}},
		{key, "Weight", tenure.Options{Weight: 3}},
		{key, "Shared", tenure.Options{Limit: 2, Shared: true}},
		{key, "permits", tenure.Options{Permits: make([]tenure.Permit, 9)}},
		{key, "Grace", tenure.Options{Grace: time.Second}},
	} {
		_, err := c.Lock(background, bad.key, bad.o)
		wantError(t, err, tenure.ErrInvalid, bad.cause)
	}
	wantError(t, c.Observe(background, "", nil), tenure.ErrInvalid, "key")
	other, err := tenure.New(tenure.Config{Namespace: "Upper"})
	must(t, err)
	defer other.Close()
	_, err = other.Holder(background, key)
	wantError(t, err, tenure.ErrInvalid, "namespace")
}
