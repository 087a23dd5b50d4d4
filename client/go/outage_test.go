// Tests that stop nodes for seconds. A short run leaves them out.

package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

// outage is longer than a call without a deadline tries, and than a repeatable attempt lasts.
const outage = 7 * time.Second

var hour = tenure.Options{TTL: time.Hour}

func beginSlow(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes seconds")
	}
	t.Parallel()
}

// A trio is a development cluster of three voters with network ports.
type trio struct{ node }

func newTrio(t *testing.T) trio {
	beginSlow(t)
	directory, err := os.MkdirTemp("", "tenure")
	must(t, err)
	c := trio{node(directory)}
	t.Cleanup(func() { c.stop(); os.RemoveAll(directory) })
	c.startAll(t)
	return c
}

func (c trio) startAll(t *testing.T) { must(t, c.startNodes(3)) }

func (c trio) fileOf(number int, name string) string {
	return c.file(fmt.Sprint("../", number, "/", name))
}

func (c trio) signalEach(t *testing.T, signal syscall.Signal, numbers ...int) {
	for _, number := range numbers {
		pid, err := strconv.Atoi(c.fileOf(number, "pid"))
		must(t, err)
		must(t, syscall.Kill(pid, signal))
	}
}

func (c trio) client(t *testing.T, numbers ...int) *tenure.Client {
	var hosts []string
	for _, number := range numbers {
		hosts = append(hosts, c.fileOf(number, "api-address"))
	}
	return tenuretest.NewClient(t, "tenure://"+strings.Join(hosts, ",")+"?token_file="+c.token(t))
}

func TestOutageAfterTheWorkIsNoErrorOfDo(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	must(t, c.Do(background, "key", hour, func(context.Context, uint64) error { return n.stop() }))
	must(t, n.start())
	lock(t, c, "key", none)
	failure := errors.New("the work's own error")
	err := c.Do(background, "other", hour, func(context.Context, uint64) error { n.stop(); return failure })
	if err != failure {
		t.Fatal(err)
	}
}

func TestOutageOnlyDelaysARelease(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "unlocked", hour)
	grant, err := c.Claim(background, "released", hour)
	must(t, err)
	must(t, n.stop())
	_, err = c.Holder(background, "key") // The client notices that its connection is gone.
	wantError(t, err, tenure.ErrUnavailable)
	wantError(t, grant.Release(background), tenure.ErrUnavailable)
	if err := held.Unlock(); !errors.Is(err, tenure.ErrUnknown) || errors.Is(err, tenure.ErrUnavailable) {
		t.Errorf("got %v, want only ErrUnknown", err)
	}
	must(t, n.start())
	lock(t, c, "unlocked", none)
	lock(t, c, "released", none)
	must(t, grant.Release(background))
}

func TestOutageOfOneSocketConnectionCostsNoLock(t *testing.T) {
	beginSlow(t)
	r := newSocketRelay(t, newNode(t))
	held := lock(t, tenuretest.NewClient(t, r.address), "key", tenure.Options{TTL: 10 * time.Second})
	r.frozen.Store(r.accepted.Load())
	time.Sleep(11 * time.Second)
	must(t, held.Unlock())
}

// The relay delivers a take, but not yet the hang-up, after the client's next call was answered.
func TestOutageOfOneSocketConnectionLetsNoLateTakeIn(t *testing.T) {
	beginSlow(t)
	r := newSocketRelay(t, newNode(t))
	c := tenuretest.NewClient(t, r.address)
	held := lock(t, c, "key", hour)
	r.frozen.Store(r.accepted.Load())
	_, err := c.Take(within(t, outage), "key", none)
	wantError(t, err, tenure.ErrUnknown)
	_, err = c.Holder(within(t, 2*outage), "key")
	must(t, err)
	frozen := r.frozen.Swap(0)
	for number := int32(1); number <= frozen; number++ {
		eventually(t, func() bool { _, ok := r.ended.Load(number); return ok })
	}
	must(t, held.Unlock())
}

// A node that has stopped reading a full pipeline is as silent as this relay.
func TestOutageBehindAFullPipelineFailsNoCall(t *testing.T) {
	beginSlow(t)
	r := newSocketRelay(t, newNode(t))
	c := tenuretest.NewClient(t, r.address)
	lock(t, c, "first", hour)
	r.frozen.Store(r.accepted.Load())
	ctx, results := within(t, time.Minute), make(chan error, 1200)
	for number := 0; number < cap(results); number++ {
		key := fmt.Sprint(number)
		go func() {
			_, err := c.Take(ctx, key, hour)
			results <- err
		}()
	}
	time.Sleep(4500 * time.Millisecond)
	r.frozen.Store(0)
	for left := cap(results); left > 0; left-- {
		must(t, <-results)
	}
}

func TestOutageOfASocketsNodeCostsNoTicket(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	held := lock(t, c, "key", hour)
	wait := startLock(background, c, "key", hour)
	n.awaitWaiting(t, "key", 1)
	before := n.describe(t, "key").Waiters[0]
	n.signal(syscall.SIGSTOP)
	time.Sleep(4 * time.Second)
	n.signal(syscall.SIGCONT)
	time.Sleep(time.Second)
	if after := n.describe(t, "key").Waiters; len(after) != 1 || after[0] != before {
		t.Errorf("the ticket %v became %v", before, after)
	}
	must(t, held.Unlock())
	must(t, receive(t, wait).err)
}

func TestOutageDoesNotHoldUpClose(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	c := tenuretest.NewClient(t, n.socket())
	grant, err := c.Claim(background, "key", hour)
	must(t, err)
	must(t, n.stop())
	wantError(t, grant.Release(within(t, time.Millisecond)), context.DeadlineExceeded)
	began := time.Now()
	must(t, c.Close())
	checkTime(t, "Close", time.Since(began), 3*time.Second)
}

func TestOutageAtTheStartOfARemoteLock(t *testing.T) {
	cluster := newTrio(t)
	c := cluster.client(t, 1, 2, 3)
	cluster.signalEach(t, syscall.SIGKILL, 2, 3)
	eventually(t, func() bool { return cluster.lacksLeader(1) })
	wait := startLock(background, c, "key", none)
	time.Sleep(outage)
	cluster.startAll(t)
	must(t, receive(t, wait).err)
}

// After a power cut, the first node to return knows neither a leader nor the client's token.
func TestOutageAfterAPowerCut(t *testing.T) {
	cluster := newTrio(t)
	c := cluster.client(t, 1, 2, 3)
	cluster.signalEach(t, syscall.SIGKILL, 1, 2, 3)
	eventually(t, func() bool { return !cluster.runs(1) })
	started := make(chan error, 1)
	go func() { started <- cluster.start() }() // It waits for the quorum.
	eventually(t, func() bool { return cluster.lacksLeader(1) })
	wait := startLock(background, c, "key", none)
	time.Sleep(outage)
	cluster.startAll(t)
	receive(t, started)
	must(t, receive(t, wait).err)
}

func (c trio) runs(number int) bool { return isRunning(c.fileOf(number, "pid")) }

func isRunning(pid string) bool {
	arguments, _ := os.ReadFile("/proc/" + pid + "/cmdline") // A zombie has none.
	return len(arguments) > 0
}

func (c trio) lacksLeader(number int) bool {
	socket := fmt.Sprint(c.node, "/", number, "/api.sock")
	out, _ := exec.Command("tenure", "owner", "key", "--deadline", "300ms", "--socket", socket).CombinedOutput()
	return strings.Contains(string(out), "no leader")
}

func TestOutageDuringARemoteTake(t *testing.T) {
	for name, isLeaderless := range map[string]bool{"without a leader": true, "on its way to the leader": false} {
		t.Run(name, func(t *testing.T) {
			cluster := newTrio(t)
			c := cluster.client(t, 3)
			_, err := c.Holder(within(t, hangLimit), "key")
			must(t, err)
			cluster.signalEach(t, syscall.SIGSTOP, 1, 2)
			if isLeaderless {
				eventually(t, func() bool { return cluster.lacksLeader(3) })
			}
			taken := make(chan error, 1)
			go func() { // The outage outlasts the TTL, which a client counts from its request.
				_, err := c.Take(within(t, hangLimit), "key", tenure.Options{TTL: outage - time.Second})
				taken <- err
			}()
			time.Sleep(outage)
			cluster.signalEach(t, syscall.SIGCONT, 1, 2)
			must(t, receive(t, taken))
		})
	}
}

func TestOutageThatEndsInARestore(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	must(t, errors.Join(n.stop(), n.start())) // with a network port
	path, snapshot := n.token(t), t.TempDir()+"/snapshot"
	c := tenuretest.NewClient(t, "tenure://"+n.file("api-address")+"?token_file="+path)
	n.run(t, "snapshot", "save", snapshot)
	old := lock(t, c, "key", hour)
	data := string(n) + "/1/data"
	must(t, errors.Join(n.stop(), os.RemoveAll(data)))
	must(t, exec.Command("tenure", "snapshot", "restore", snapshot, "--wait-for-holders=0s", "--keep-access-tokens", "--data", data).Run())
	must(t, n.start())
	oldText, _ := os.ReadFile(path)
	newText, _ := os.ReadFile(n.token(t))
	token, _, _ := strings.Cut(string(oldText), "\n")
	_, root, _ := strings.Cut(string(newText), "\n")
	must(t, os.WriteFile(path, []byte(token+"\n"+root), 0o600))
	eventually(t, func() bool { _, err := c.Holder(background, "key"); return err == nil })
	if lock(t, c, "key", none).Token() <= old.Token() {
		t.Error("the token has not grown")
	}
	wantError(t, old.Unlock(), tenure.ErrLost)
}

func TestOutageOfTheTestItselfEndsItsNode(t *testing.T) {
	if ending := os.Getenv(childVariable); ending != "" {
		n := newNode(t)
		fmt.Println("node", n.file("pid"), n)
		if ending == "kill" {
			syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}
		go panic("as after a timeout, no cleanup runs")
		select {}
	}
	beginSlow(t)
	for _, ending := range []string{"panic", "kill"} {
		output, _ := inChild(t, ending)
		found := regexp.MustCompile(`node (\d+) (\S+)`).FindStringSubmatch(output)
		if found == nil {
			t.Fatal(output)
		}
		t.Cleanup(func() { node(found[2]).stop() })
		eventually(t, func() bool {
			_, err := os.Stat(found[2])
			return !isRunning(found[1]) && os.IsNotExist(err)
		})
	}
}

func TestOutageWhileTheTokenFileIsUnusable(t *testing.T) {
	beginSlow(t)
	n := newNode(t)
	must(t, errors.Join(n.stop(), n.start())) // with a network port
	path := n.token(t)
	c := tenuretest.NewClient(t, "tenure://"+n.file("api-address")+"?token_file="+path)
	first, second := lock(t, c, "first", hour), lock(t, c, "second", hour)
	must(t, errors.Join(os.Remove(path), n.stop(), n.start()))
	must(t, first.Unlock())
	must(t, errors.Join(os.WriteFile(path, nil, 0o600), n.stop(), n.start()))
	must(t, second.Unlock())
}
