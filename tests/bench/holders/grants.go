// The longest time without a grant. Each node is asked for a new lease every 10 ms, whether or not
// it has answered, so that a request that is lost does not hold up the next one.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

const grantEvery = 10 * time.Millisecond

// gaps records the longest time between two grants of one node.
type gaps struct {
	mutex   sync.Mutex
	last    time.Time
	longest time.Duration
}

// end ends the present gap, and returns the longest so far.
func (g *gaps) end() time.Duration {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	if gap := time.Since(g.last); gap > g.longest {
		g.longest = gap
	}
	g.last = time.Now()
	return g.longest
}

func grantOne(n node) error {
	ctx, cancel := context.WithTimeout(context.Background(), ttl)
	defer cancel()
	_, err := n.grant(ctx, 1)
	return err
}

func (g *gaps) follow(n node) {
	for range time.Tick(grantEvery) {
		go func() {
			if grantOne(n) == nil {
				g.end()
			}
		}()
	}
}

// playGrants prints `ready` when every node has granted a lease. At the end of its input it prints
// each node's longest gap in milliseconds, as a JSON array.
func playGrants(nodeCount int, dial func(int) (node, error)) {
	all := make([]gaps, nodeCount)
	for number := range all {
		n, err := dial(number)
		fail(err)
		fail(grantOne(n))
		all[number].last = time.Now()
		go all[number].follow(n)
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	var longestMs []float64
	for number := range all {
		longestMs = append(longestMs, all[number].end().Seconds()*1000)
	}
	fail(json.NewEncoder(os.Stdout).Encode(longestMs))
}
