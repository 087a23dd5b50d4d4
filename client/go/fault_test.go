// Tests of cancellation, Close, crowds and faults of the path. tests/holders has the clusters.

package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

// onBothPaths runs a test with a client at the socket, and with one at the network port.
func onBothPaths(t *testing.T, test func(t *testing.T, c *tenure.Client, key string)) {
	t.Run("socket", func(t *testing.T) { test(t, tenuretest.NewClient(t, shared.socket()), t.Name()) })
	t.Run("port", func(t *testing.T) { test(t, newRelay(t, 0).client(t), t.Name()) })
}

func TestCancellationLeavesNothing(t *testing.T) {
	t.Parallel()
	onBothPaths(t, func(t *testing.T, c *tenure.Client, key string) {
		long := tenure.Options{TTL: time.Hour}
		held := lock(t, c, key, long)
		ctx, cancel := context.WithCancel(background)
		var waits []<-chan result
		for range 20 {
			waits = append(waits, startLock(ctx, c, key, long))
		}
		awaitLine(t, c, 20)
		shared.awaitWaiting(t, key, front)
		cancel()
		canceled := time.Now()
		for _, wait := range waits {
			wantError(t, receive(t, wait).err, context.Canceled)
		}
		must(t, held.Unlock()) // The requests that still wait at the node may now be granted.
		eventually(t, func() bool { return isFree(t, key) })
		checkTime(t, "until nothing is left", time.Since(canceled), 2*time.Second)

		// These contexts end before, while and after the request is under way.
		verbs := []func(context.Context, string, tenure.Options) (*tenure.Grant, error){c.Claim, c.Take}
		for i := range 200 {
			ctx, cancel := context.WithTimeout(background, time.Duration(i*i)*100*time.Nanosecond)
			if g, err := verbs[i%2](ctx, fmt.Sprint(key, i), long); err == nil {
				must(t, g.Release(background))
			} else {
				wantError(t, err, context.DeadlineExceeded)
			}
			cancel()
		}
		eventually(t, func() bool { return string(shared.run(t, "list", "--prefix", key)) == "" })
	})
}

func TestCanceledWaiterLeavesAHeldKeysQueue(t *testing.T) {
	c, key := begin(t)
	lock(t, c, key, none)
	ctx, cancel := context.WithCancel(background)
	wait := startLock(ctx, c, key, none)
	shared.awaitWaiting(t, key, 1)
	cancel()
	if err := receive(t, wait).err; !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	canceled, seen := time.Now(), time.Now()
	for time.Since(canceled) < 5*time.Second { // The request still waits, and could draw another.
		if at := time.Now(); shared.describe(t, key).Waiting > 0 {
			seen = at
		}
		time.Sleep(100 * time.Millisecond)
	}
	shared.awaitWaiting(t, key, 0)
	checkTime(t, "until the ticket is gone", seen.Sub(canceled), 2*time.Second)
}

// This test runs alone, so that it sees only its own clients' goroutines.
func TestCloseLeavesNoGoroutineOrTicket(t *testing.T) {
	onBothPaths(t, func(t *testing.T, c *tenure.Client, key string) {
		held := lock(t, c, key, none)
		wait, observed, seen := startLock(background, c, key, none), make(chan error), make(chan bool, 1)
		go func() { observed <- c.Observe(background, key, func(*tenure.Lease) { seen <- true }) }()
		receive(t, seen)
		shared.awaitWaiting(t, key, 1)
		must(t, c.Close())
		wantError(t, receive(t, wait).err, tenure.ErrClosed)
		wantError(t, receive(t, observed), tenure.ErrClosed)
		wantError(t, context.Cause(held.Context()), tenure.ErrClosed)
		wantError(t, held.Unlock(), tenure.ErrClosed)
		_, err := c.Claim(background, key, none)
		wantError(t, err, tenure.ErrClosed)
		ours := regexp.MustCompile(`tenure\.invalid/tenure\.\(`)
		eventually(t, func() bool {
			stacks := make([]byte, 1<<20)
			return !ours.Match(stacks[:runtime.Stack(stacks, true)])
		})
		if d := shared.describe(t, key); d.Lease == nil || d.Waiting != 0 {
			t.Errorf("want the lease and no ticket, got %+v", d)
		}
	})
}

func TestCrowdWaitsInOrder(t *testing.T) {
	groups, size := 20, 250
	if testing.Short() {
		groups, size = 4, 50
	}
	ctx := within(t, 4*hangLimit)
	r, key := newRelay(t, 0), t.Name()
	c := r.client(t)
	held := lock(t, c, key, none)
	var entered []int // Only the lock orders the goroutines, which the race detector cannot see.
	var mu sync.Mutex
	var done sync.WaitGroup
	for group := range groups {
		for range size {
			done.Go(func() {
				if err := c.Do(ctx, key, none, func(context.Context, uint64) error {
					mu.Lock()
					defer mu.Unlock()
					entered = append(entered, group)
					return nil
				}); err != nil {
					t.Errorf("a waiter of group %d: %v", group, err)
				}
			})
		}
		awaitLine(t, c, (group+1)*size)
	}
	time.Sleep(4 * time.Second) // Those at the front have to continue their tickets.
	began := time.Now()
	must(t, held.Unlock())
	done.Wait()
	for i, group := range entered {
		if group != i/size {
			t.Fatalf("holder %d was of group %d", i, group)
		}
	}
	t.Logf("%d holders in %v on %d connections", len(entered), time.Since(began), r.accepted.Load())
	if len(entered) != groups*size || r.accepted.Load() > 1 || !isFree(t, key) {
		t.Fail()
	}
}

func TestWaitersKeepTheirTicketsOverARestart(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "key", none)
	var waits []<-chan result
	for i := 1; i <= 3; i++ {
		waits = append(waits, startLock(background, c, "key", none))
		n.awaitWaiting(t, "key", i)
	}
	tickets := fmt.Sprint(n.describe(t, "key").Waiters)
	must(t, n.stop())
	must(t, n.start())
	time.Sleep(2 * time.Second)
	if now := fmt.Sprint(n.describe(t, "key").Waiters); now != tickets {
		t.Fatalf("the tickets %s became %s", tickets, now)
	}
	for _, wait := range waits {
		must(t, held.Unlock())
		r := receive(t, wait)
		must(t, r.err)
		held = r.lock
	}
}

func TestFrozenNodeDoesNotCarryOutALateTake(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "key", tenure.Options{TTL: time.Hour})
	n.signal(syscall.SIGSTOP)
	_, err := c.Take(background, "key", none)
	wantError(t, err, tenure.ErrUnknown, "does not answer")
	n.signal(syscall.SIGCONT)
	must(t, held.Unlock())
}

// A node takes back a grant that it cannot write. A read that overtook that reply could show it.
func TestReadAfterATimeoutStaysBehindTheLateReply(t *testing.T) {
	t.Parallel()
	r := newSocketRelay(t, newNode(t))
	c := tenuretest.NewClient(t, r.address)
	lock(t, c, "first", tenure.Options{TTL: time.Hour})
	r.frozen.Store(r.accepted.Load()) // A new connection would get through.
	_, err := c.Claim(within(t, 200*time.Millisecond), "key", none)
	wantError(t, err, context.DeadlineExceeded)
	_, err = c.Holder(within(t, 500*time.Millisecond), "key")
	wantError(t, err, context.DeadlineExceeded)
	r.frozen.Store(0)
	_, err = c.Holder(within(t, hangLimit), "key")
	must(t, err)
}

func TestDelayedTakeMeetsAClosedChannel(t *testing.T) {
	t.Parallel()
	r, key := newRelay(t, 0), t.Name()
	c := r.client(t)
	held := lock(t, c, key, tenure.Options{TTL: time.Hour})
	frozen := r.accepted.Load()
	r.frozen.Store(frozen)
	_, err := c.Take(background, key, none)
	wantError(t, err, tenure.ErrUnknown)
	_, err = c.Holder(within(t, hangLimit), key)
	must(t, err)
	r.frozen.Store(0)
	eventually(t, func() bool {
		ended := int32(0)
		r.ended.Range(func(any, any) bool { ended++; return true })
		return ended >= frozen
	})
	must(t, held.Unlock())
}

func TestCutOffHolderStopsBeforeTheNextBegins(t *testing.T) {
	other, key := begin(t)
	r := newRelay(t, 0)
	held := lock(t, r.client(t), key, tenure.Options{TTL: 3 * time.Second})
	r.frozen.Store(1 << 30)
	lock(t, other, key, none)
	wantError(t, held.Context().Err(), context.Canceled)
	wantError(t, held.Unlock(), tenure.ErrLost)
}

func TestLongRoundTrip(t *testing.T) {
	t.Parallel()
	r := newRelay(t, 375*time.Millisecond)
	held := lock(t, r.client(t), t.Name(), tenure.Options{TTL: 6 * time.Second})
	time.Sleep(7 * time.Second)
	must(t, held.Unlock())
}

func TestReplacedTokenFileIsReadAgain(t *testing.T) {
	t.Parallel()
	path, key := t.TempDir()+"/token", t.Name()
	issue := func(principal string) {
		shared.run(t, "access", "grant", principal, "lock", "default")
		shared.run(t, "access", "token", principal, path+".new")
		must(t, os.Rename(path+".new", path))
	}
	issue("old")
	c := tenuretest.NewClient(t, "tenure://"+shared.file("api-address")+"?token_file="+path)
	held := lock(t, c, key, none)
	wait := startLock(background, c, key, none)
	shared.awaitWaiting(t, key, 1)
	issue("new")
	shared.run(t, "access", "remove", "old")
	must(t, held.Unlock())
	must(t, receive(t, wait).err)
	_, err := c.Take(background, key, none)
	wantError(t, err, tenure.ErrDenied, "take")
}

func TestForbiddenSocketIsDenied(t *testing.T) {
	t.Parallel()
	if socket := os.Getenv(childVariable); socket != "" {
		if os.Getuid() == 0 { // Root may open any socket.
			must(t, syscall.Setuid(65534))
		}
		_, err := tenuretest.NewClient(t, socket).Lock(background, "key", none)
		wantError(t, err, tenure.ErrDenied, socket, "socket_mode")
		return
	}
	socket := string(shared) + "/forbidden.sock"
	listener, err := net.Listen("unix", socket)
	must(t, err)
	defer listener.Close()
	must(t, os.Chmod(socket, 0))
	if output, err := inChild(t, socket); err != nil {
		t.Fatal(output)
	}
}

func TestFailureToConnectNamesItsCause(t *testing.T) {
	t.Parallel()
	directory, good := t.TempDir(), shared.token(t)
	text, _ := os.ReadFile(good)
	_, root, _ := strings.Cut(string(text), "\n")
	unknown := "tenure_" + strings.Repeat("0", 64) + "\n"
	files := map[string]string{"empty": "", "unknown": unknown + root, "rootless": unknown, "bom": "\ufeff" + root}
	for name, text := range files {
		must(t, os.WriteFile(directory+"/"+name, []byte(text), 0o600))
	}
	port, silent := "tenure://"+shared.file("api-address")+"?token_file=", newRelay(t, 0)
	silent.frozen.Store(1 << 30)
	var group sync.WaitGroup
	for _, bad := range []struct {
		address, cause string
		kind           error
	}{
		{directory + "/s", "no such file", tenure.ErrUnavailable},
		{directory + "/" + strings.Repeat("s", 108), "too long", tenure.ErrInvalid},
		{"tenure://" + silent.address + "?token_file=" + good, silent.address, tenure.ErrUnavailable},
		{port + directory + "/absent", "token_file", tenure.ErrInvalid},
		{port + directory + "/empty", "access token", tenure.ErrInvalid},
		{port + directory + "/unknown", "token", tenure.ErrDenied},
		{port + directory + "/rootless", "certificate", tenure.ErrDenied},
		{port + directory + "/unknown&ca_file=" + directory + "/bom", "token is wrong", tenure.ErrDenied},
		{port + good + "&ca_file=" + directory + "/empty", "certificate", tenure.ErrInvalid},
	} {
		bad, c := bad, tenuretest.NewClient(t, bad.address)
		ctx := background // Without a deadline, a client that has reached no node gives up.
		if bad.kind != tenure.ErrUnavailable {
			ctx = within(t, hangLimit)
		}
		group.Go(func() {
			_, err := c.Lock(ctx, "key", none)
			if !errors.Is(err, bad.kind) || !strings.Contains(err.Error(), bad.cause) {
				t.Errorf("got %v, want %v with %q", err, bad.kind, bad.cause)
			}
		})
	}
	group.Wait()
}
