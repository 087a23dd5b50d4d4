// This file takes a call to a connection and repeats it (protocol.md, 3 and 3.1). A write whose
// outcome is unknown must not take effect after later calls. So those wait until the client is
// settled: until that write has been answered, or the cluster has closed the channel that it names.

package tenure

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	callTimeout        = 5 * time.Second // of a call without a deadline, and the most of a repeatable attempt
	attemptMin         = time.Second     // even if its caller leaves sooner: a timeout costs all their channel
	attemptMax         = time.Minute     // a node allows no more
	retryMin, retryMax = 5 * time.Millisecond, 200 * time.Millisecond
	waitsPerConn       = 768 // A node reads 1,024 requests of a connection; renewals need room.
)

// A call is a request, and what has become of it so far.
type call struct {
	request
	name      string        // the caller's key, for errors: a semaphore's request has another
	limit     time.Duration // for all attempts; if 0, the context's deadline or else callTimeout
	last      *attempt      // still under way if the caller has left it
	isUnknown bool          // an attempt may have taken effect unseen
	trouble   *Error        // why the last attempt failed
	onSend    func()        // if set, it runs after each attempt is queued on its connection
}

func (r *request) isRenewal() bool { return r.method == "renew" || r.method == "heartbeat" }

// A dialing is a search on behalf of all callers. It outlasts those that have little time.
type dialing struct {
	done chan struct{}
	err  *Error
}

type channel struct{ id, clockMs uint64 }

// do makes a call for the package's user that needs no cleanup.
func (c *Client) do(ctx context.Context, k *call) error {
	if !c.enter() {
		return ErrClosed
	}
	defer c.calls.Done()
	return c.run(ctx, k)
}

// run repeats a call until it has a reply, which is then in k.last.
func (c *Client) run(ctx context.Context, k *call) error {
	left, life := k.limit, c.running
	if deadline, ok := ctx.Deadline(); left == 0 && ok {
		left = time.Until(deadline)
	} else if left == 0 {
		left = callTimeout
	}
	if k.wait > 0 {
		life = c.open
	}
	isRepeatable := k.method != "take" && !(k.destroy && k.ifToken != 0)
	longest := callTimeout
	if !isRepeatable || k.isRenewal() && k.limit > 0 {
		longest = attemptMax // A repeat cannot bring the outcome, or would only bring it later.
	}
	k.trouble = nil
	began := time.Now()
	for end, pause := began.Add(left), retryMin; ctx.Err() == nil && left > 0; left = time.Until(end) {
		if life.Err() != nil {
			return ErrClosed
		}
		n, err := c.route(ctx, life, k, left)
		if n != nil {
			k.timeout = k.wait + min(max(left, attemptMin), longest)
			k.last = n.send(k.request)
			if k.onSend != nil {
				k.onSend()
			}
			select {
			case <-k.last.done:
			case <-ctx.Done():
				k.isUnknown = k.owner != ""
				continue
			}
			if err = n.review(k.last.err); err == nil {
				return nil
			}
			k.isUnknown = k.isUnknown || err.Kind == ErrUnknown && k.owner != ""
		}
		if err != nil {
			if err.Kind != ErrUnavailable && (err.Kind != ErrUnknown || !isRepeatable) {
				return err
			}
			sleep(ctx, jitter(pause))
			k.trouble, pause = err, min(2*pause, max(retryMax, pollPause(began)))
		}
	}
	return c.giveUp(ctx, k)
}

// review closes the connection if an attempt's error means that another could do better.
func (n *conn) review(err *Error) *Error {
	switch {
	case err == nil:
	case err.Kind == ErrDenied: // The token file may have been replaced since the login.
		if creds, bad := n.client.dialer.readCredentials(); bad == nil && creds.token != n.accessToken {
			n.close()
			return err.notDone()
		}
	case n.client.isRemote() && slices.Contains([]string{StatusClosing, StatusQuarantined, StatusUninitialised}, err.Status):
		n.close()
	}
	return err
}

// giveUp returns the error of a call whose time is over, with the best cause that is known.
func (c *Client) giveUp(ctx context.Context, k *call) error {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		<-ctx.Done() // Its timer may be late.
	}
	if trouble := c.trouble.Load(); trouble != nil && (k.trouble == nil || k.trouble.Status == "") {
		k.trouble = trouble
	}
	e := &Error{Kind: ErrUnavailable, Message: "no node has answered", Err: ctx.Err()}
	if k.isUnknown {
		e.Kind = ErrUnknown // A later "not done" says nothing about an earlier attempt.
	}
	if k.trouble != nil {
		e.Status, e.Message = k.trouble.Status, k.trouble.Message
		if c.isRemote() && !c.hasConnected.Load() && mayBeWrongPort(k.trouble) {
			e.Message += "; " + portHint
		}
	} else if e.Err != nil && !k.isUnknown {
		return e.Err
	}
	if e.Err != nil {
		e.Message += " (" + e.Err.Error() + ")"
	}
	return e
}

// route returns a connection that has room for the call, and gives a write its channel. If the call
// cannot be sent yet, route waits for a change, at most for left, and returns no connection.
func (c *Client) route(ctx, life context.Context, k *call, left time.Duration) (*conn, *Error) {
	c.mu.Lock()
	i := slices.IndexFunc(c.liveConnsLocked(), func(n *conn) bool { return k.wait == 0 || n.waits.Load() < waitsPerConn })
	var silent *silence // A call that waits for its end has a certain outcome if the node is left.
	if i >= 0 && !k.isRenewal() {
		silent = c.conns[i].silence.Load()
	}
	// A renewal need not wait, as a Grant sends none after a write that could end its lease.
	isExempt := k.isRenewal() || k.method == "close_channel" || k.method == "hello"
	if i >= 0 && silent == nil && (isExempt || c.unsettled.Err() != nil) {
		defer c.mu.Unlock()
		if k.wait > 0 {
			c.conns[i].waits.Add(1)
		}
		if k.owner != "" && c.isRemote() {
			if c.channel == nil {
				c.channel = &channel{rand.Uint64() | 1, c.clockMs.Load()}
			}
			k.channel = c.channel
		}
		return c.conns[i], nil
	}
	dialing, change := new(dialing), c.unsettled.Done()
	if i < 0 {
		dialing = c.dialLocked()
		change = dialing.done
	} else if silent != nil {
		change = silent.Done()
	}
	c.mu.Unlock()
	life, cancel := context.WithTimeout(life, left)
	defer cancel()
	select {
	case <-change:
		return nil, dialing.err
	case <-ctx.Done():
	case <-life.Done():
	}
	return nil, nil
}

func (c *Client) liveConnsLocked() []*conn {
	c.conns = slices.DeleteFunc(c.conns, func(n *conn) bool { return n.ctx.Err() != nil })
	return c.conns
}

// hasLeader reports whether the node of the first connection answers soon, and has a leader.
func (c *Client) hasLeader(ctx context.Context) bool {
	k := call{method: "hello", limit: silenceMax}
	return c.run(ctx, &k) == nil && k.last.hasLeader
}

// dialLocked starts a search for one more connection, unless one is under way.
func (c *Client) dialLocked() *dialing {
	if c.dialing == nil {
		d := &dialing{done: make(chan struct{})}
		c.dialing = d
		c.spawn(func() {
			defer close(d.done)
			n, err := c.dialer.search(c.running, "")
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.dialing, d.err = nil, err; n != nil {
				c.conns = append(c.conns, n)
			}
		})
	}
	return c.dialing
}

// outwaits reports whether a wait goes on after an error, and then warns once for all waits. Without
// a deadline it goes on only if the client has reached a node, so that a wrong address is no hang.
func (c *Client) outwaits(ctx context.Context, err error) bool {
	_, hasDeadline := ctx.Deadline()
	goesOn := ctx.Err() == nil && isTransient(err) && (hasDeadline || c.hasConnected.Load())
	if period := int64(now() / callTimeout); goesOn && c.warnedIn.Swap(period) != period {
		c.logger.Warn("tenure: still waiting", "error", err)
	}
	return goesOn
}

// retireChannel closes a channel in the background, if new writes still use it.
func (c *Client) retireChannel(old *channel) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.channel != old {
		return
	}
	c.channel = nil
	c.settleLocked(func() {
		k := call{method: "close_channel", channel: old}
		for c.run(c.running, &k) != nil {
			if !sleep(c.running, jitter(retryMax)) {
				return
			}
		}
		c.clockMs.Store(k.last.clockMs)
	})
}

// settleLocked holds later calls back while settle runs in the background.
func (c *Client) settleLocked(settle func()) {
	earlier := c.unsettled
	unsettled, settled := context.WithCancel(c.running)
	c.unsettled = unsettled
	c.spawn(func() {
		defer settled()
		settle()
		<-earlier.Done()
	})
}
