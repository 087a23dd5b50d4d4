package tenure_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestOutageCauseFromTheNode(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for TTLs")
	}
	t.Parallel()
	n := newNode(t)
	c, long := tenuretest.NewClient(t, n.socket()), tenure.Options{TTL: 5 * time.Minute}

	l := lock(t, c, "taken", tenure.Options{TTL: 6 * time.Second})
	shown := string(n.run(t, "describe", "taken", "--why"))
	if !strings.Contains(shown, filepath.Base(os.Args[0])) || !strings.Contains(shown, strconv.Itoa(os.Getpid())) {
		t.Fatal(shown)
	}
	n.run(t, "take", "taken", "--owner", "thief", "--ttl", "1m")
	receive(t, l.Context().Done())
	wantError(t, l.Unlock(), context.Cause(l.Context()), "(cause: taken by thief)")

	l = lock(t, c, "purged", long)
	n.run(t, "purge")
	lock(t, c, "purged", long) // The next holder is no taker.
	wantError(t, l.Unlock(), tenure.ErrLost, "(cause: purged)")

	saved, data := t.TempDir()+"/saved", string(n)+"/1/data"
	n.run(t, "snapshot", "save", saved)
	l = lock(t, c, "restored", long)
	must(t, n.stop())
	must(t, os.RemoveAll(data))
	n.run(t, "snapshot", "restore", saved, "--wait-for-holders=0s", "--data", data)
	must(t, n.start())
	_, err := c.Holder(background, "restored") // connects again
	must(t, err)
	wantError(t, l.Unlock(), tenure.ErrLost, "(cause: restored)")

	g, err := c.Claim(background, "expired", tenure.Options{TTL: time.Second})
	must(t, err)
	lock(t, c, "expired", long)
	if cause := g.Cause(background); cause != "expired" {
		t.Fatal(cause)
	}
	for end := time.Now().Add(hangLimit); g.Cause(background) != ""; {
		if time.Now().After(end) {
			t.Fatal("the client asks for causes without a limit")
		}
	}
}

func TestOutageCauseUnreachable(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for TTLs")
	}
	t.Parallel()
	n := newNode(t)
	l := lock(t, tenuretest.NewClient(t, n.socket()), "k", tenure.Options{TTL: 3 * time.Second})
	n.signal(syscall.SIGSTOP)
	receive(t, l.Context().Done())
	wantError(t, l.Err(), tenure.ErrLost, "no node was reached")
}

func TestOutageCausePaused(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for TTLs")
	}
	t.Parallel()
	o := tenure.Options{TTL: 2 * time.Second}
	if socket := os.Getenv(childVariable); socket != "" {
		l := lock(t, tenuretest.NewClient(t, socket), t.Name(), o)
		fmt.Println("holds")
		receive(t, l.Context().Done())
		fmt.Println(l.Err())
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"="+shared.socket())
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())
	defer child.Wait()
	lines := bufio.NewScanner(out)
	lines.Scan()
	child.Process.Signal(syscall.SIGSTOP)
	time.Sleep(o.TTL + time.Second)
	child.Process.Signal(syscall.SIGCONT)
	if lines.Scan(); !strings.Contains(lines.Text(), "this process was paused") {
		t.Fatal(lines.Text())
	}
}
