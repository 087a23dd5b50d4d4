// Package tenuretest starts a real Tenure node for a test. It needs the programs tenure and tenured
// in one directory of $PATH.
package tenuretest

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"tenure.invalid/tenure"
)

// supervisor runs a node in the directory $0 until its standard input closes. That happens also
// when the test's process ends without its cleanups, as after a timeout, a panic or a signal.
const supervisor = `trap '' PIPE
tenure cluster dev 1 --dir "$0" </dev/null 2>&1 && echo started
exec >/dev/null
read -r _
tenure cluster dev --stop --dir "$0"
rm -rf "$0"`

// Start starts a cluster of one node, which ends with the test, and returns its socket's path.
func Start(t testing.TB) string {
	t.Helper()
	directory, err := os.MkdirTemp("", "tenure") // t.TempDir can be too long for a socket's path.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(directory) })
	shell := exec.Command("setsid", "sh", "-c", supervisor, directory) // Ctrl-C must not reach it.
	in, inErr := shell.StdinPipe()
	out, outErr := shell.StdoutPipe()
	if err := errors.Join(inErr, outErr, shell.Start()); err != nil {
		t.Fatalf("tenuretest: cannot start a node: %v", err)
	}
	t.Cleanup(func() { in.Close(); shell.Wait() })
	if said, _ := io.ReadAll(out); !bytes.HasSuffix(said, []byte("started\n")) {
		t.Fatalf("tenuretest: cannot start a node:\n%s", said)
	}
	return filepath.Join(directory, "1", "api.sock")
}

// NewClient returns a client of the node at address, which is closed when the test ends.
// Its namespace is "default", whatever the environment says.
func NewClient(t testing.TB, address string) *tenure.Client {
	t.Helper()
	client, err := tenure.New(tenure.Config{Address: address, Namespace: "default"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}
