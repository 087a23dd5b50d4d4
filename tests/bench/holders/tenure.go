// One connection to a Tenure node: requests in flight are matched by their ids, see
// docs/protocol.md.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"golang.org/x/sys/unix"
)

var errClosed = errors.New("the connection is closed")

type tenureNode struct {
	connection net.Conn
	owner      string
	mutex      sync.Mutex
	lastID     uint32
	granted    int
	waiting    map[uint32]chan []any // nil once the connection has failed
}

func dialTenure(path string) (node, error) {
	connection, err := net.Dial("unix", path)
	if err != nil {
		return nil, err
	}
	n := &tenureNode{connection: connection, waiting: map[uint32]chan []any{}}
	n.owner = fmt.Sprintf("holder-%d-%d", os.Getpid(), nowNs())
	go n.read()
	return n, nil
}

func (n *tenureNode) close() { _ = n.connection.Close() }

func (n *tenureNode) read() {
	decoder := msgpack.NewDecoder(bufio.NewReader(n.connection))
	for {
		reply, err := decoder.DecodeSlice()
		if err != nil || len(reply) != 4 {
			break
		}
		id, _ := decodeNumber(reply[1])
		n.mutex.Lock()
		if answer := n.waiting[uint32(id)]; answer != nil {
			answer <- reply
			delete(n.waiting, uint32(id))
		}
		n.mutex.Unlock()
	}
	n.mutex.Lock()
	for _, answer := range n.waiting {
		close(answer)
	}
	n.waiting = nil
	n.mutex.Unlock()
	_ = n.connection.Close()
}

func decodeNumber(value any) (int64, bool) {
	switch number := value.(type) {
	case int8:
		return int64(number), true
	case uint8:
		return int64(number), true
	case uint16:
		return int64(number), true
	case uint32:
		return int64(number), true
	case uint64:
		return int64(number), true
	}
	return 0, false
}

// call asks and returns the word of each outcome.
func (n *tenureNode) call(ctx context.Context, method string, more map[string]any) ([]string, error) {
	deadline, _ := ctx.Deadline()
	var boot unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot)
	more["deadline_ns"] = boot.Nano() + int64(time.Until(deadline))
	more["ttl_ms"] = ttl.Milliseconds()
	answer := make(chan []any, 1)
	n.mutex.Lock()
	if n.waiting == nil {
		n.mutex.Unlock()
		return nil, errClosed
	}
	n.lastID++
	id := n.lastID
	n.waiting[id] = answer
	bytes, err := msgpack.Marshal([]any{0, id, method, more})
	if err == nil {
		_, err = n.connection.Write(bytes)
	}
	n.mutex.Unlock()
	if err != nil {
		return nil, errClosed
	}
	select {
	case reply, isOpen := <-answer:
		if !isOpen {
			return nil, errClosed
		}
		return outcomes(reply)
	case <-ctx.Done():
		n.mutex.Lock()
		delete(n.waiting, id)
		n.mutex.Unlock()
		return nil, ctx.Err()
	}
}

func outcomes(reply []any) ([]string, error) {
	if reply[2] != nil {
		return nil, fmt.Errorf("%v", reply[2])
	}
	var words []string
	result, _ := reply[3].(map[string]any)
	rows, _ := result["outcomes"].([]any)
	for _, row := range rows {
		fields, _ := row.(map[string]any)
		word, _ := fields["outcome"].(string)
		if word == "UNKNOWN" || word == "UNAVAILABLE" {
			return nil, errors.New(word)
		}
		words = append(words, word)
	}
	return words, nil
}

// tenureLease is the owner and the key: whoever renews it later may do so by another node.
type tenureLease struct{ owner, key string }

func (n *tenureNode) grant(ctx context.Context, count int) ([]any, error) {
	var keys []string
	var leases []any
	n.mutex.Lock()
	for ; len(keys) < count; n.granted++ {
		keys = append(keys, fmt.Sprintf("%s-%d", n.owner, n.granted))
		leases = append(leases, tenureLease{n.owner, keys[len(keys)-1]})
	}
	n.mutex.Unlock()
	words, err := n.call(ctx, "claim", map[string]any{"owner": n.owner, "keys": keys})
	for _, word := range words {
		if word != "GRANTED" {
			err = fmt.Errorf("a claim of a new key: %s", word)
		}
	}
	return leases, err
}

func (n *tenureNode) renew(ctx context.Context, lease any) (bool, error) {
	held := lease.(tenureLease)
	words, err := n.call(ctx, "renew", map[string]any{"owner": held.owner, "key": held.key})
	if err != nil {
		return false, err
	}
	return words[0] == "RENEWED", nil
}
