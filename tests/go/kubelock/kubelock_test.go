// Runs the unmodified electors of client-go and controller-runtime, each candidate in a process of
// its own, and checks that no two lead at once.

package kubelock_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"tenure.invalid/tenure"
	"tenure.invalid/tenure/kubelock"
	"tenure.invalid/tenure/tenuretest"
)

const hangLimit = time.Minute

// The TTL is the whole 5 s of leaseDuration. So a leader that is cut off must stop before its
// elector would tell it to.
var leaseDuration, renewDeadline, retryPeriod = 5900 * time.Millisecond, 5500 * time.Millisecond, 500 * time.Millisecond

func TestMain(m *testing.M) {
	if elector := os.Getenv("KUBELOCK_ELECTOR"); elector != "" {
		runCandidate(elector, os.Args[1], os.Args[2])
	} else {
		m.Run()
	}
}

// runCandidate prints events with the time and the token. It resigns at SIGTERM.
func runCandidate(elector, key, identity string) {
	client, err := tenure.New(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() { io.Copy(io.Discard, os.Stdin); os.Exit(1) }() // The test is gone.
	lock, ctx := kubelock.New(ctx, client, key, identity)
	say := func(event string, at time.Time) { fmt.Println(event, at.UnixNano(), lock.Token()) }
	stopped := make(chan struct{})
	work := func(ctx context.Context) {
		defer close(stopped)
		say("began", time.Now())
		checked := time.Now()
		for at := checked; ctx.Err() == nil; at = time.Now() {
			if lock.Err() == nil {
				checked = at
			}
			time.Sleep(5 * time.Millisecond)
		}
		say("stopped", time.Now())
		say("checked", checked)
	}
	say("ready", time.Now())
	if elector == "client-go" {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: lock, ReleaseOnCancel: true,
			LeaseDuration: leaseDuration, RenewDeadline: renewDeadline, RetryPeriod: retryPeriod,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: work, OnStoppedLeading: func() {}},
		})
	} else {
		// A manager without controllers never calls its API server.
		mgr, err := manager.New(&rest.Config{Host: "http://127.0.0.1:1"}, manager.Options{
			LeaderElection: true, LeaderElectionResourceLockInterface: lock, LeaderElectionReleaseOnCancel: true,
			LeaseDuration: &leaseDuration, RenewDeadline: &renewDeadline, RetryPeriod: &retryPeriod,
			Metrics: server.Options{BindAddress: "0"},
		})
		if err != nil {
			log.Fatal(err)
		}
		mgr.Add(manager.RunnableFunc(func(ctx context.Context) error { work(ctx); return nil }))
		mgr.Start(ctx)
	}
	<-stopped
	if errors.Is(context.Cause(ctx), tenure.ErrLost) {
		say("lost", time.Now())
	}
}

type event struct {
	name      string
	at, token int64
}

type candidate struct {
	*os.Process
	events chan event
	isCut  atomic.Bool // its link to the node drops everything
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCandidate(t *testing.T, socket, elector, identity string) *candidate {
	c := &candidate{events: make(chan event, 10)}
	command := exec.Command(os.Args[0], t.Name(), identity)
	command.Env = append(os.Environ(), "KUBELOCK_ELECTOR="+elector, "TENURE_SOCKET="+c.link(t, socket))
	command.StdinPipe()
	out, _ := command.StdoutPipe()
	must(t, command.Start())
	t.Cleanup(func() { command.Process.Kill(); command.Wait() })
	c.Process = command.Process
	go func() {
		defer close(c.events)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var e event
			fmt.Sscan(lines.Text(), &e.name, &e.at, &e.token)
			c.events <- e
		}
	}()
	c.expect(t, "ready")
	return c
}

func (c *candidate) expect(t *testing.T, name string) (e event) {
	t.Helper()
	select {
	case e = <-c.events:
	case <-time.After(hangLimit):
	}
	if e.name != name {
		t.Fatalf("got %q, want %q", e.name, name)
	}
	return e
}

var links atomic.Int32

// link returns the path of a relay to the node's socket.
func (c *candidate) link(t *testing.T, socket string) string {
	path := fmt.Sprint(socket, links.Add(1))
	listener, err := net.Listen("unix", path)
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	relay := func(to, from net.Conn) {
		defer to.Close()
		for buffer := make([]byte, 4096); ; {
			size, err := from.Read(buffer)
			if err != nil {
				return
			} else if !c.isCut.Load() {
				to.Write(buffer[:size])
			}
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			if node, err := net.Dial("unix", socket); err == nil {
				go relay(node, client)
				go relay(client, node)
			}
		}
	}()
	return path
}

// checkTime prints a time for tests/go/test_go.py, which compares it with the bound.
func checkTime(t *testing.T, what string, from, to int64, bound time.Duration) {
	t.Logf("TIME %.3f %.3f %s: %s", time.Duration(to-from).Seconds(), bound.Seconds(), t.Name(), what)
}

func TestOneLeaderAtATime(t *testing.T) {
	socket := tenuretest.Start(t)
	for _, elector := range []string{"client-go", "controller-runtime"} {
		for _, fault := range []string{"resigned", "killed", "paused", "cut off", "taken over"} {
			t.Run(elector+"/"+fault, func(t *testing.T) {
				t.Parallel()
				playFault(t, socket, elector, fault)
			})
		}
	}
}

func playFault(t *testing.T, socket, elector, fault string) {
	old := startCandidate(t, socket, elector, "pod")
	first := old.expect(t, "began")
	next := startCandidate(t, socket, elector, "pod") // The same identity must not make it lead.
	time.Sleep(leaseDuration)
	if len(old.events)+len(next.events) > 0 {
		t.Fatal("the leader changed without a fault")
	}
	at := time.Now().UnixNano()
	switch fault {
	case "resigned":
		must(t, old.Signal(syscall.SIGTERM))
	case "killed":
		must(t, old.Kill())
	case "paused":
		must(t, old.Signal(syscall.SIGSTOP))
	case "cut off":
		old.isCut.Store(true)
	case "taken over":
		_, err := tenuretest.NewClient(t, socket).Take(t.Context(), t.Name(), tenure.Options{TTL: 2 * time.Second})
		must(t, err)
	}
	began := next.expect(t, "began")
	if began.token <= first.token || began.at < at {
		t.Fatalf("the term %+v followed %+v", began, first)
	}
	if fault == "killed" {
		return
	}
	woken := time.Now().UnixNano()
	old.Signal(syscall.SIGCONT)
	stopped, checked := old.expect(t, "stopped"), old.expect(t, "checked")
	if checked.at >= began.at {
		t.Errorf("two leaders for %v", time.Duration(checked.at-began.at))
	}
	switch fault {
	case "resigned":
		// client-go adds up to JitterFactor retry periods to each one.
		period := time.Duration(float64(retryPeriod) * (1 + leaderelection.JitterFactor))
		checkTime(t, "handover", at, began.at, time.Second+period)
		return
	case "paused":
		checkTime(t, "context's end after the pause", woken, stopped.at, time.Second)
	case "cut off":
		checkTime(t, "context's end after the next term began", began.at, stopped.at, 0)
	case "taken over":
		checkTime(t, "context's end after the take", at, stopped.at, time.Second)
	}
	old.expect(t, "lost")
}

// The elector gives up long before the TTL ends. The key must not stay taken until then.
func TestElectorThatGivesUpReleasesAfterTheOutage(t *testing.T) {
	t.Parallel()
	socket, link := tenuretest.Start(t), new(candidate)
	lock, ctx := kubelock.New(t.Context(), tenuretest.NewClient(t, link.link(t, socket)), "key", "pod")
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: lock, ReleaseOnCancel: true,
		LeaseDuration: time.Hour, RenewDeadline: 2 * time.Second, RetryPeriod: retryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { link.isCut.Store(true) },
			OnStoppedLeading: func() {},
		},
	})
	if !errors.Is(context.Cause(ctx), tenure.ErrLost) || lock.Err() == nil {
		t.Errorf("the term goes on: %v, %v", context.Cause(ctx), lock.Err())
	}
	link.isCut.Store(false)
	limited, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	_, err := tenuretest.NewClient(t, socket).Lock(limited, "key", tenure.Options{})
	must(t, err)
	end := time.Now().Add(hangLimit)
	for lock.Cause(t.Context()) != "released" {
		if time.Sleep(100 * time.Millisecond); time.Now().After(end) {
			t.Fatal("the lock does not learn how its lease has ended")
		}
	}
}
