// This file finds a node to talk to (protocol.md, 3.2). A search dials one address after the other
// without waiting for slow ones, and goes round until a node with a leader has answered. So it
// also works where one address is a load balancer. Lookups of names run beside it.

package tenure

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	searchMax              = 30 * time.Second       // a caller that still waits then starts another search
	loginMax               = 10 * time.Second       // a node waits no longer for a login
	loginStagger           = 300 * time.Millisecond // how long a login is left alone before the next begins
	pauseStep              = 10 * time.Millisecond  // each failed login adds this to the pause before the next
	lookupPause, sparesMax = time.Second, 64
)

// A target is one address to dial, with the name that its certificate may need.
type target struct{ address, host string }

// A dialer remembers the addresses of the client's hosts, and the cluster behind them.
type dialer struct {
	*Client
	clusterOf sync.Map // the first cluster that took each text of token_file and ca_file

	mu        sync.Mutex
	ips       map[string][]string  // stay until a lookup finds others, as the name server may fail
	lookupDue map[string]time.Time // by host, like ips
}

// targets returns the addresses that are known, and starts the lookups that are due. A lookup
// outlasts its search, so that the next one knows every host.
func (d *dialer) targets() (targets []target) {
	if !d.isRemote() {
		return []target{{address: d.address.socket}}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, h := range d.address.hosts {
		if host := h.host; time.Now().After(d.lookupDue[host]) {
			d.lookupDue[host] = time.Now().Add(loginMax)
			d.spawn(func() { d.lookUp(host) })
		}
		for _, ip := range d.ips[h.host] {
			targets = append(targets, target{net.JoinHostPort(ip, h.port), h.host})
		}
	}
	return targets
}

func (d *dialer) lookUp(host string) {
	ctx, cancel := context.WithTimeout(d.running, loginMax)
	defer cancel()
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	slices.Sort(ips) // A name server that rotates them must not make a search skip one.
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookupDue[host] = time.Now().Add(lookupPause)
	if err == nil {
		d.ips[host] = ips
	} else if len(d.ips) == 0 {
		d.trouble.Store(errorf(ErrUnavailable, "%w", err))
	}
}

// search returns a connection to a node that has a leader, or to the socket's node.
//
// Connections to nodes without a leader stay open meanwhile, and such an answer from a lone address
// causes no pause. A balancer that picks the node with the fewest connections then picks another.
func (d *dialer) search(ctx context.Context) (*conn, *Error) {
	ctx, cancel := context.WithTimeout(ctx, searchMax)
	defer cancel()
	type result struct {
		conn *conn
		err  *Error
	}
	results := make(chan result)
	var denial *Error // an error that dialing the same target again does not cure
	began, turn, failures, spares, count := time.Now(), int(random()>>44), 0, 0, 0
	for next := time.After(0); ; {
		select {
		case <-ctx.Done():
			return nil, errorf(ErrUnavailable, "found no node")
		case <-next:
			targets := d.targets()
			if count, turn = len(targets), turn+1; count == 0 {
				d.trouble.CompareAndSwap(nil, errorf(ErrUnavailable, "no name is resolved yet"))
				next = time.After(min(time.Since(began)+time.Millisecond, loginStagger))
				continue
			}
			t := targets[turn%count]
			next = time.After(loginStagger)
			if failures == 0 && spares == 0 {
				d.trouble.Store(errorf(ErrUnavailable, "%s has not answered yet", t.address))
			}
			d.spawn(func() {
				n, err := d.login(ctx, t)
				select {
				case results <- result{n, err}:
				case <-ctx.Done():
					if n != nil {
						n.close()
					}
				}
			})
		case r := <-results:
			if d.trouble.Store(r.err); r.err == nil {
				d.spawn(r.conn.probe)
				return r.conn, nil
			} else if !isTransient(r.err) {
				denial = r.err
			}
			if r.conn != nil && count <= 2 && spares < sparesMax {
				defer r.conn.close()
				spares, next = spares+1, time.After(0)
				continue
			} else if r.conn != nil {
				r.conn.close()
			}
			next = time.After(min(time.Duration(failures)*pauseStep, loginStagger))
			failures++
		}
		// One node that denies the client may belong to another cluster, so the rest get a turn.
		if denial != nil && (failures >= count || time.Since(began) > silenceMax) {
			return nil, denial
		}
	}
}

// login returns both a connection and an error if the node has no leader. It reads the token file
// and the CA file each time, so that they can be replaced.
func (d *dialer) login(ctx context.Context, t target) (*conn, *Error) {
	ctx, cancel := context.WithTimeout(ctx, loginMax)
	defer cancel()
	token, files, config, failure := d.address.credentials(t.host)
	if failure != nil {
		return nil, failure
	}
	network, dial := "unix", new(net.Dialer).DialContext
	if d.isRemote() {
		network, dial = "tcp", (&tls.Dialer{Config: config}).DialContext
	}
	socket, err := dial(ctx, network, t.address)
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return nil, errorf(ErrDenied, "cannot trust %s: %w", t.address, err)
	} else if network == "unix" && errors.Is(err, syscall.EINVAL) {
		return nil, errorf(ErrInvalid, "the path of the socket %s is too long: %w", t.address, err)
	} else if network == "unix" && errors.Is(err, os.ErrPermission) {
		return nil, errorf(ErrDenied, "%w; run as the node's user, or set its socket_mode and socket_group", err)
	} else if err != nil {
		return nil, errorf(ErrUnavailable, "cannot connect to %s: %v", t.address, err)
	}
	n := newConn(d.Client, socket, t.address, token)
	defer context.AfterFunc(ctx, n.close)()
	hello := n.send(request{method: "hello", accessToken: token, timeout: loginMax, isLogin: true})
	<-hello.done
	if hello.err == nil || hello.err.Kind == ErrUnavailable && hello.err.Status != "" {
		d.hasConnected.Store(true) // The address is right, even if the node cannot serve yet.
	}
	switch failure = hello.err; {
	case failure != nil && failure.Kind == ErrUnknown:
		failure = failure.notDone()
	case failure == nil && d.isRemote() && !hello.hasLeader:
		return n, errorf(ErrUnavailable, "%s has no leader", n.name)
	case failure == nil && d.isRemote():
		if first, _ := d.clusterOf.LoadOrStore(files, hello.clusterID); first != hello.clusterID {
			failure = errorf(ErrUnavailable, "%s belongs to another cluster", n.name)
		}
	}
	if failure != nil {
		n.close()
		return nil, failure
	}
	n.roundTrip = now() - hello.sent
	d.clockMs.Store(hello.clockMs)
	return n, nil
}
