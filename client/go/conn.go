// This file has one connection, which carries any number of requests at once. Callers append to a
// buffer; one goroutine writes all that has gathered, one reads replies, and one probes the node.

package tenure

import (
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The times of failover are those of protocol.md, 3.2.
const (
	probePause       = 500 * time.Millisecond
	leaderlessProbes = 3 // the first and the last are 1 s apart
	silenceMax       = 2 * time.Second
	replyGrace       = 100 * time.Millisecond // for a reply that the node writes at the deadline
)

// A node reads no more from a connection that has this many unanswered requests.
const inFlightMax = 1024

// An attempt is one request on one connection. Its reply is valid once done is closed.
type attempt struct {
	reply
	done    chan struct{}
	sent    time.Duration // read from now before the request was sent
	timer   *time.Timer   // ends the attempt if the node does not; nil for a watch
	channel *channel      // retired if the outcome stays unknown
	isWait  bool
	end     time.Duration // of a write at a socket, other than a renewal: the node starts it no later
}

// A silence lasts from a probe without an answer until the node sends anything, or is left.
type silence struct {
	context.Context
	end context.CancelFunc
}

type conn struct {
	client            *Client
	name, accessToken string
	socket            net.Conn
	files             string          // what the token file and the CA file said at the login
	roundTrip         time.Duration   // of the login
	ctx               context.Context // ends when the connection has failed
	cancel            context.CancelFunc
	wake              chan struct{}           // tells the writer that out has requests
	changed           chan struct{}           // tells an observer that watchedKey may have changed
	waits             atomic.Int32            // attempts that wait for a key, counted from Client.route on
	unanswered        atomic.Int32            // requests without a reply, even if their attempts have ended
	isUsed, isHeard   atomic.Bool             // a call went out or failed, or a message came in, since the last probe
	silence           atomic.Pointer[silence] // nil while the node answers

	mu         sync.Mutex
	out        *encoder
	lastID     uint32
	pending    map[uint32]*attempt
	watchedKey string
	failure    *Error
	writesEnd  time.Duration // the latest end of the attempts that the failure has cut short
}

func newConn(c *Client, socket net.Conn, name, accessToken string) *conn {
	n := &conn{
		client: c, name: name, accessToken: accessToken, socket: socket, out: newEncoder(),
		wake: make(chan struct{}, 1), changed: make(chan struct{}, 1), pending: map[uint32]*attempt{},
	}
	n.ctx, n.cancel = context.WithCancel(c.running)
	if !c.spawn(n.read, n.write, n.closeSocket) {
		n.closeSocket()
	}
	return n
}

// send queues a request, and never blocks. The attempt ends with the reply, with the connection,
// or soon after the request's timeout.
func (n *conn) send(r request) *attempt {
	a := &attempt{done: make(chan struct{}), sent: now(), channel: r.channel, isWait: r.wait > 0}
	n.mu.Lock()
	if failure := n.failure; failure != nil {
		n.mu.Unlock()
		n.finish(a, reply{err: failure.notDone()})
		return a
	}
	defer n.mu.Unlock()
	for n.lastID++; n.lastID == 0 || n.pending[n.lastID] != nil; {
		n.lastID++
	}
	id := n.lastID
	n.pending[id] = a
	n.unanswered.Add(1)
	if r.method == "watch" {
		n.watchedKey = r.prefix
	} else {
		a.timer = time.AfterFunc(r.timeout+replyGrace+n.roundTrip, func() {
			n.answer(id, reply{err: errorf(ErrUnknown, "%s does not answer", n.name)})
		})
		if sharesNodeClock && !n.client.isRemote() { // A frozen node must not start it on waking.
			r.timeout, r.deadline = 0, a.sent+r.timeout
			if r.owner != "" && !r.isRenewal() {
				a.end = r.deadline + replyGrace
			}
		}
	}
	n.out.request(id, &r)
	if !r.isRenewal() { // A probe after each renewal would double the requests of a holder.
		n.isUsed.Store(true)
	}
	notify(n.wake)
	return a
}

// answer ends the attempt with that id, if it is still pending.
func (n *conn) answer(id uint32, r reply) {
	n.mu.Lock()
	a := n.pending[id]
	delete(n.pending, id)
	n.mu.Unlock()
	if a != nil {
		n.finish(a, r)
	}
}

// finish ends an attempt. It retires the channel, since the caller may have left.
func (n *conn) finish(a *attempt, r reply) {
	if a.channel != nil && r.err != nil && (r.err.Kind == ErrUnknown || r.err.Status == "CHANNEL_CLOSED") {
		n.client.retireChannel(a.channel)
	}
	if r.err != nil {
		n.isUsed.Store(true)
	}
	if a.timer != nil {
		a.timer.Stop()
	}
	if a.isWait {
		n.waits.Add(-1)
	}
	a.reply = r
	close(a.done)
}

// fail gives the connection up, and ends its attempts with err.
func (n *conn) fail(err *Error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failure == nil {
		n.cancel()
		for _, a := range n.pending {
			n.writesEnd = max(n.writesEnd, a.end)
			n.finish(a, reply{err: err})
		}
		n.failure, n.pending = err, nil
	}
}

func (n *conn) close() { n.fail(errorf(ErrUnknown, "the client has left %s", n.name)) }

// closeSocket ends the reader and the writer once the connection has failed. A node withdraws the
// tickets of the waits on a socket that closes, unless their channel is closed first.
func (n *conn) closeSocket() {
	<-n.ctx.Done()
	n.close()
	if secure, ok := n.socket.(*tls.Conn); ok {
		n.client.mu.Lock()
		unsettled := n.client.unsettled
		n.client.mu.Unlock()
		sleep(unsettled, ticketMax)
		secure.NetConn().Close() // The farewell of TLS could block on a frozen node.
	}
	n.socket.Close()
}

func (n *conn) write() {
	for spare := newEncoder(); ; {
		select {
		case <-n.wake:
		case <-n.ctx.Done():
			return
		}
		runtime.Gosched() // Callers that are ready to run add their requests to this write.
		n.mu.Lock()
		n.out, spare = spare, n.out
		n.mu.Unlock()
		if _, err := spare.WriteTo(n.socket); err != nil {
			n.fail(errorf(ErrUnknown, "lost the connection to %s: %w", n.name, err))
		}
	}
}

func (n *conn) read() {
	for d := newDecoder(n.socket); ; n.noteMessage() {
		var r reply
		switch id, isReply := d.message(&r); {
		case d.err != nil:
			n.fail(errorf(ErrUnknown, "lost the connection to %s: %w", n.name, d.err))
			return
		case isReply && id == 0 && r.err != nil: // The node refuses the whole connection.
			n.fail(r.err)
		case isReply:
			n.unanswered.Add(-1)
			n.answer(id, r)
		default:
			n.mu.Lock()
			if len(r.keys) == 0 || slices.Contains(r.keys, n.watchedKey) {
				notify(n.changed)
			}
			n.mu.Unlock()
		}
	}
}

func (n *conn) noteMessage() {
	n.isHeard.Store(true)
	if s := n.silence.Load(); s != nil && n.silence.CompareAndSwap(s, nil) {
		s.end()
	}
}

func (n *conn) hello() *attempt {
	hello := n.send(request{method: "hello", timeout: silenceMax})
	n.isUsed.Store(false)
	<-hello.done
	return hello
}

// probe says hello while the connection is in use. A remote client looks for another node if this
// one is silent or has no leader. At a silent socket, where a relay may hang, the client tries a new
// connection. That needs the node's clock: see outwaitWrites.
func (n *conn) probe() {
	stopSearch := func() {}
	var trouble *Error
	for leaderless := 0; sleep(n.ctx, probePause); {
		n.mu.Lock()
		isIdle := len(n.pending) == 0 && !n.isUsed.Load() && trouble == nil
		n.mu.Unlock()
		if isIdle {
			continue
		}
		n.isHeard.Store(false)
		hello := n.hello()
		if trouble = hello.err; trouble == nil && !hello.hasLeader {
			trouble, leaderless = errorf(ErrUnknown, "%s has no leader", n.name), leaderless+1
		} else if n.ctx.Err() != nil {
			return
		} else {
			leaderless = 0
			stopSearch()
			if n.isHeard.Load() { // A node that answers others is only busy.
				trouble = nil
			}
		}
		n.client.trouble.Store(trouble)
		mayLeave := n.client.isRemote() || sharesNodeClock && n.unanswered.Load() <= inFlightMax
		if mayLeave && trouble != nil && hello.err != nil {
			n.outlastSilence(trouble.Message)
		} else if n.client.isRemote() && leaderless == leaderlessProbes {
			ctx, cancel := context.WithCancel(n.ctx)
			stopSearch = cancel
			n.client.spawn(func() { n.replace(ctx, n.name+" has no leader", n.staysLeaderless) })
		}
	}
}

// outlastSilence returns when the node has sent something, or another has taken its place.
func (n *conn) outlastSilence(cause string) {
	ctx, end := context.WithCancel(n.ctx)
	defer end()
	n.silence.Store(&silence{ctx, end})
	if n.isHeard.Load() { // The reader was just ahead of the Store.
		n.noteMessage()
	}
	// A node that wakes may answer the new connection first. To leave its socket would cost tickets.
	n.replace(ctx, cause, func() bool { return n.client.isRemote() || sleep(ctx, probePause) })
}

func (n *conn) staysLeaderless() bool {
	sleep(n.ctx, retryMax) // After an election, this node needs a moment to hear of the leader too.
	hello := n.hello()
	return hello.err != nil || !hello.hasLeader
}

// replace leaves the node once another has a leader, if ctx has not ended and isStillBad agrees. To
// leave sooner would gain nothing, and lose the outcome of the writes that wait here.
//
// Only the client's first connection searches. The others, such as those of observers, wait until
// that one works, and their users then dial again.
func (n *conn) replace(ctx context.Context, cause string, isStillBad func() bool) {
	c := n.client
	for began := time.Now(); ctx.Err() == nil; sleep(ctx, pollPause(began)) {
		c.mu.Lock()
		isFirst := slices.Index(c.liveConnsLocked(), n) == 0
		c.mu.Unlock()
		var other *conn
		if isFirst {
			other, _ = c.dialer.search(ctx, n.name)
		}
		if other != nil && !c.isRemote() { // Without a leader, a node stops reading a busy connection.
			if hello := other.hello(); hello.err != nil || !hello.hasLeader {
				other.close()
				continue
			}
		}
		if (other != nil || !isFirst && c.hasLeader(ctx)) && isStillBad() && ctx.Err() == nil {
			c.mu.Lock()
			if !c.isRemote() {
				c.settleLocked(n.outwaitWrites)
			}
			if other != nil {
				c.conns = slices.Insert(c.conns, 0, other)
			}
			c.mu.Unlock()
			n.leave(cause)
		} else if other != nil {
			other.close()
		}
	}
}

// outwaitWrites returns when the connection has failed and its unanswered writes are past their
// deadlines. A socket has no channels, and a relay may deliver a write long before the hang-up.
func (n *conn) outwaitWrites() {
	<-n.ctx.Done()
	n.mu.Lock()
	end := n.writesEnd
	n.mu.Unlock()
	sleep(n.client.running, end-now())
}

func (n *conn) leave(cause string) {
	n.client.logger.Warn("tenure: leaving a node", "cause", cause)
	n.fail(errorf(ErrUnknown, "%s", cause))
}

// notify leaves a signal in a channel of capacity 1, unless one is there.
func notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
