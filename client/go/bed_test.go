// Shared fixtures: real nodes, the command line as a witness, and a relay that delays or holds data.

package tenure_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

const hangLimit = time.Minute

var background = context.Background()

// shared is the node of the examples, and of the tests that do it no harm.
var shared node

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		os.Exit(m.Run())
	}
	slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, nil)))
	log.SetOutput(os.Stderr)
	directory, err := os.MkdirTemp("", "tenure")
	if err != nil {
		log.Fatal(err)
	}
	shared = node(directory)
	if err := shared.start(); err != nil {
		log.Fatal("cannot start a node; are tenure and tenured in PATH? ", err)
	}
	os.Setenv("TENURE_SOCKET", shared.socket())
	defer os.RemoveAll(directory)
	defer shared.stop()
	m.Run()
}

// childVariable is set in a process that a test has started. Such a process has no shared node.
const childVariable = "TENURE_TEST_CHILD"

// inChild runs the test again in a process of its own, with value in childVariable.
func inChild(t *testing.T, value string, flags ...string) (output string, _ error) {
	child := exec.Command(os.Args[0], append(flags, "-test.run=^"+t.Name()+"$")...)
	child.Env = append(os.Environ(), childVariable+"="+value)
	out, err := child.CombinedOutput()
	return string(out), err
}

// A node is the directory of a development cluster of one.
type node string

func newNode(t *testing.T) node {
	n := node(strings.TrimSuffix(tenuretest.Start(t), "/1/api.sock"))
	t.Cleanup(func() { n.signal(syscall.SIGCONT) })
	return n
}

func (n node) start() error { return n.startNodes(1) }

// startNodes gives each node lasting ports at its first start with a network port.
func (n node) startNodes(count int) error {
	for number := 1; number <= count; number++ {
		directory := fmt.Sprint(n, "/", number, "/")
		if _, err := os.Stat(directory + "api-address"); err == nil {
			continue
		}
		if err := errors.Join(os.MkdirAll(directory, 0o700),
			os.WriteFile(directory+"address", []byte(lastingAddress()), 0o600),
			os.WriteFile(directory+"api-address", []byte(lastingAddress()), 0o600)); err != nil {
			return err
		}
	}
	return n.dev(strconv.Itoa(count), "--api")
}

var portClaims sync.Map // keeps the sockets from the garbage collector

// lastingAddress returns a free port below 32768, where the kernel's own choices begin: another
// process could get one of those while the node is down. An abstract socket claims the port against
// other tests, as in free_port of tests/cluster/support/harness.py.
func lastingAddress() string {
	for range 1000 {
		port := strconv.Itoa(10000 + rand.Intn(32768-10000))
		claim, err := net.Listen("unix", "@tenure-test-port-"+port)
		if err != nil {
			continue
		}
		portClaims.Store(port, claim)
		if listener, err := net.Listen("tcp", "127.0.0.1:"+port); err == nil {
			listener.Close()
			return "127.0.0.1:" + port
		}
	}
	panic("no port could be claimed")
}

func (n node) stop() error { return n.dev("--stop") }

// dev runs `tenure cluster dev`. An error has the command's output, with the end of the node's log.
func (n node) dev(words ...string) error {
	words = append([]string{"cluster", "dev", "--dir", string(n)}, words...)
	if out, err := exec.Command("tenure", words...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", words, err, out)
	}
	return nil
}

func (n node) socket() string { return string(n) + "/1/api.sock" }

func (n node) file(name string) string {
	text, _ := os.ReadFile(string(n) + "/1/" + name)
	return strings.TrimSpace(string(text))
}

func (n node) signal(signal syscall.Signal) {
	if pid, _ := strconv.Atoi(n.file("pid")); pid > 1 {
		syscall.Kill(pid, signal)
	}
}

func (n node) run(t *testing.T, words ...string) []byte {
	t.Helper()
	out, err := exec.Command("tenure", append(words, "--socket", n.socket())...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v: %s", words, err, out)
	}
	return out
}

var principals atomic.Int32

// token makes the token file of a new principal, which has the role take in the default namespace.
func (n node) token(t *testing.T) string {
	path, name := t.TempDir()+"/token", "p"+strconv.Itoa(int(principals.Add(1)))
	n.run(t, "access", "grant", name, "take", "default")
	n.run(t, "access", "token", name, path)
	return path
}

type description struct {
	Lease *struct {
		TTLMs  int `json:"ttl_ms"`
		LeftMs int `json:"ms_left"`
	}
	Holding, Waiting int
	Holders          []struct{ Key string }
	Waiters          []struct{ Ticket uint64 }
}

func (n node) describe(t *testing.T, key string) (d description) {
	t.Helper()
	out, _ := exec.Command("tenure", "describe", key, "--json", "--socket", n.socket()).Output()
	must(t, json.Unmarshal(out, &d))
	return d
}

func (n node) awaitWaiting(t *testing.T, key string, count int) {
	t.Helper()
	eventually(t, func() bool { return n.describe(t, key).Waiting == count })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that err matches target, and has each of the words.
func wantError(t *testing.T, err, target error, words ...string) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Fatalf("%q lacks %q", err, word)
		}
	}
}

func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	for end := time.Now().Add(hangLimit); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the condition never came true")
		}
	}
}

func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(hangLimit):
		t.Fatal("nothing came")
	}
	return value
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(background, limit)
	t.Cleanup(cancel)
	return ctx
}

// checkTime prints a time for tests/go/test_go.py, which compares it with the bound.
func checkTime(t *testing.T, what string, took, bound time.Duration) {
	t.Logf("TIME %.3f %.3f %s: %s", took.Seconds(), bound.Seconds(), t.Name(), what)
}

func lock(t *testing.T, c *tenure.Client, key string, o tenure.Options) *tenure.Lock {
	t.Helper()
	l, err := c.Lock(within(t, hangLimit), key, o)
	must(t, err)
	return l
}

type result struct {
	lock *tenure.Lock
	err  error
}

func startLock(ctx context.Context, c *tenure.Client, key string, o tenure.Options) <-chan result {
	done := make(chan result, 1)
	go func() {
		l, err := c.Lock(ctx, key, o)
		done <- result{l, err}
	}()
	return done
}

// A relay stands between a client and a node's network port or socket.
type relay struct {
	address  string
	delay    time.Duration // in each direction
	accepted atomic.Int32
	frozen   atomic.Int32 // the connections up to this number hold their data, and their close
	thawed   atomic.Int32 // except those up to this number
	open     atomic.Int32 // the connections that the client has not closed
	ended    sync.Map     // the numbers of connections of which the node has got everything
}

func newRelay(t *testing.T, delay time.Duration) *relay { return newRelayTo(t, shared, delay) }

func newRelayTo(t *testing.T, n node, delay time.Duration) *relay {
	return startRelay(t, "tcp", "127.0.0.1:0", func() string { return n.file("api-address") }, delay)
}

func newSocketRelay(t *testing.T, n node) *relay {
	return startRelay(t, "unix", string(n)+"/relay.sock", n.socket, 0)
}

func startRelay(t *testing.T, network, address string, target func() string, delay time.Duration) *relay {
	listener, err := net.Listen(network, address)
	must(t, err)
	r := &relay{address: listener.Addr().String(), delay: delay}
	t.Cleanup(func() { listener.Close(); r.frozen.Store(0) })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			number := r.accepted.Add(1)
			if server, err := net.Dial(network, target()); err == nil {
				r.open.Add(1)
				go r.copy(number, server, client, true)
				go r.copy(number, client, server, false)
			}
		}
	}()
	return r
}

func (r *relay) client(t *testing.T) *tenure.Client {
	return tenuretest.NewClient(t, "tenure://"+r.address+"?token_file="+shared.token(t))
}

func (r *relay) copy(number int32, to, from net.Conn, isToNode bool) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1<<14)
	go func() {
		defer close(chunks)
		for buffer := make([]byte, 1<<14); ; {
			size, err := from.Read(buffer)
			chunks <- chunk{append([]byte(nil), buffer[:size]...), time.Now().Add(r.delay)}
			if err != nil {
				return
			}
		}
	}()
	wasFrozen := false
	for c := range chunks {
		for time.Sleep(time.Until(c.due)); number <= r.frozen.Load() && number > r.thawed.Load(); wasFrozen = true {
			time.Sleep(10 * time.Millisecond)
		}
		to.Write(c.data)
	}
	if wasFrozen {
		time.Sleep(500 * time.Millisecond) // The node gets time to carry out what came late.
	}
	if to.Close(); isToNode {
		r.open.Add(-1)
		r.ended.Store(number, true)
	}
}
