// Package tenuretest starts a real Tenure node for a test. It needs the programs tenure and tenured
// in one directory of $PATH.
package tenuretest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"tenure.invalid/tenure"
)

// Start starts a cluster of one node, which ends with the test, and returns its socket's path.
func Start(t testing.TB) string {
	t.Helper()
	directory, err := os.MkdirTemp("", "tenure") // t.TempDir can be too long for a socket's path.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(directory) })
	t.Cleanup(func() { exec.Command("tenure", "cluster", "dev", "--stop", "--dir", directory).Run() })
	if out, err := exec.Command("tenure", "cluster", "dev", "1", "--dir", directory).CombinedOutput(); err != nil {
		t.Fatalf("tenuretest: cannot start a node: %v\n%s", err, out)
	}
	return filepath.Join(directory, "1", "api.sock")
}

// NewClient returns a client of the node at address, which is closed when the test ends.
func NewClient(t testing.TB, address string) *tenure.Client {
	t.Helper()
	client, err := tenure.New(tenure.Config{Address: address})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}
