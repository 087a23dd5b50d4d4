package tenure

import (
	"context"
	"errors"
	"fmt"
)

// Observe calls report with the lease on key, at first and after each change of its holder, and
// with nil while there is none, until ctx ends. It skips terms that are over when it gets to them.
// Observe uses a connection of its own, and goes on through outages as [Client.Lock] does.
// When ctx ends, the error matches both ctx.Err() and [context.Cause].
func (c *Client) Observe(ctx context.Context, key string, report func(leader *Lease)) error {
	callers := ctx
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer context.AfterFunc(c.open, func() { stop(ErrClosed) })()
	last, isFirst := (*Lease)(nil), true
	read := func() error {
		lease, err := c.Holder(ctx, key)
		if err == nil && (isFirst || (lease == nil) != (last == nil) || lease != nil && lease.Token != last.Token) {
			isFirst, last = false, lease
			report(lease)
		}
		return err
	}
	for ; ; sleep(ctx, jitter(retryMax)) {
		err := read()
		if err == nil {
			err = c.watch(ctx, key, read)
		}
		if callers.Err() != nil {
			if !isFirst || !errors.Is(err, callers.Err()) { // Otherwise err says why nothing was read.
				err = callers.Err()
			}
			if cause := context.Cause(callers); !errors.Is(err, cause) {
				return fmt.Errorf("%w: %w", err, cause)
			}
			return err
		} else if c.open.Err() != nil {
			return ErrClosed
		} else if err != nil && !c.outwaits(ctx, err) {
			return err
		}
	}
}

// watch calls read once the node watches key, and after each change, until the watch ends. Since a
// change only says when to read, no position has to be kept from one watch to the next.
func (c *Client) watch(ctx context.Context, key string, read func() error) error {
	n, err := c.dialer.search(ctx, "")
	if err != nil {
		return err
	}
	defer n.close()
	for stream := n.send(request{method: "watch", ns: c.namespace, prefix: key}); ; {
		select {
		case <-n.changed:
			if err := read(); err != nil {
				return err
			}
		case <-stream.done:
			if err := n.review(stream.err); err != nil {
				return err
			}
			return nil // The node says that changes were missed.
		case <-ctx.Done():
			return nil
		}
	}
}
