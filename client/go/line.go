// This file keeps most of a crowd inside the process, since each ticket costs the cluster writes
// (protocol.md, "Waiting in line"). The waiters for the same keys form one line. Those at its front
// wait at the node, each with a ticket. The others have none, and send nothing until they move up.

package tenure

import (
	"container/list"
	"context"
	"slices"
	"strings"
	"sync"
)

// The front has room for frontMin waiters, and one more for each holder that the keys admit, up to
// holdersMax. Keys that admit more are filled in several rounds.
const frontMin, holdersMax = 16, 64

// A lineTable has the lines of one client. The zero value is ready for use.
type lineTable struct {
	mu     sync.Mutex // also guards the lines and their waiters
	byName map[string]*line
}

type line struct {
	name  string
	front int       // how many wait at the node
	back  list.List // the other waiters, oldest first
	// The waiter that has moved up and not sent its request yet. The next one moves up after
	// that, so that they draw their tickets in order.
	moving *waiter
}

// A waiter is one call's place in a line.
type waiter struct {
	table    *lineTable
	line     *line
	frontMax int           // it moves up when the front has fewer waiters
	turn     chan struct{} // closed when it moves up; nil if it began at the front
	inBack   *list.Element // nil at the front
}

// lineName is the same for requests that need the same keys. The cluster grants those in order
// whatever their weights, so none of them stands in line for a key that it could have.
func lineName(r *request) string {
	if len(r.permits) == 0 {
		return r.key
	}
	var keys []string
	if r.key != r.owner {
		keys = append(keys, r.key)
	}
	for _, p := range r.permits {
		keys = append(keys, p.Key)
	}
	slices.Sort(keys)
	return strings.Join(keys, "\n") // No valid key has a line break.
}

// holders returns how many requests like r can be granted without a release, up to holdersMax.
func holders(r *request) int {
	if r.key != r.owner {
		return 1
	}
	count := holdersMax
	for _, p := range r.permits {
		count = min(count, p.places())
	}
	return count
}

// join puts a request at the end of its line. The caller must call leave.
func (t *lineTable) join(r *request) *waiter {
	name := lineName(r)
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.byName[name]
	if l == nil {
		if t.byName == nil {
			t.byName = map[string]*line{}
		}
		l = &line{name: name}
		t.byName[name] = l
	}
	w := &waiter{table: t, line: l, frontMax: frontMin + holders(r)}
	hasRoom := l.back.Len() == 0 && l.moving == nil && l.front < w.frontMax
	if hasRoom || slices.ContainsFunc(r.permits, Permit.isMalformed) { // The node says at once what is wrong.
		l.front++
	} else {
		w.turn, w.inBack = make(chan struct{}), l.back.PushBack(w)
	}
	return w
}

// awaitTurn returns nil once the waiter is at the front, or else the error that ends its call k.
func (w *waiter) awaitTurn(ctx context.Context, c *Client, k *call) error {
	if w.turn == nil {
		return nil
	}
	for !c.hasConnected.Load() { // A wrong address must fail as soon here as at the front.
		err := c.run(ctx, &call{method: "hello", limit: callTimeout})
		if err != nil && !c.outwaits(ctx, err) {
			return err
		}
	}
	select {
	case <-w.turn:
		k.onSend = w.noteSend
		return nil
	case <-ctx.Done():
		return c.giveUp(ctx, k)
	case <-c.open.Done():
		return ErrClosed
	}
}

func (w *waiter) noteSend() {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	w.line.advancePast(w)
}

func (w *waiter) leave() {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	l := w.line
	if w.inBack != nil {
		l.back.Remove(w.inBack)
	} else {
		l.front--
	}
	l.advancePast(w)
	if l.front == 0 {
		delete(w.table.byName, l.name)
	}
}

// advancePast moves the next waiter up if there is room, now that w has sent its request or left.
func (l *line) advancePast(w *waiter) {
	if l.moving == w {
		l.moving = nil
	}
	if l.moving != nil || l.back.Len() == 0 {
		return
	}
	if next := l.back.Front().Value.(*waiter); l.front < next.frontMax {
		l.back.Remove(next.inBack)
		l.front++
		l.moving, next.inBack = next, nil
		close(next.turn)
	}
}
