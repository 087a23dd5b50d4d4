package tenure

import (
	"math"
	"slices"
	"time"
)

// The node checks the other rules, but a huge request would cost all callers their connection.
const keyMax, metaMax, permitsMax = 512, 1024, 8

// Options describe the lease that a call asks for. The zero value asks for the key alone.
type Options struct {
	// TTL is how long the lease lasts without a renewal, and so how long others wait after its
	// holder has died: 10 ms to 24 h, or 0 for 30 s. Failover needs 10 s or more.
	TTL time.Duration
	// MaxHold is the longest time that a lock is held, counted from its grant: at least 10 ms, or 0
	// for no limit. The lock is then lost with the cause max_hold, and released. A longer TTL is cut
	// to about MaxHold and a second, so that a paused process frees the key too.
	MaxHold time.Duration
	// Meta is up to 1 KiB that others can read with the lease.
	Meta []byte
	// Shared asks for a read lock. It admits other read locks, and no plain lock on the key.
	Shared bool
	// Limit makes the key a semaphore with that many places, of which the lease needs Weight, or 1.
	// All callers must agree on the limit.
	Limit, Weight int
	// Permits are quotas that are granted with the lease, all or none. Name the narrowest first: a
	// waiter blocks the queues up to the one that refused it. The key may then be empty.
	Permits []Permit
	// Grace refuses a Claim or Teardown until the key has had no owner for that long.
	Grace time.Duration
}

// A Permit counts a lease towards a limit on another key.
type Permit struct {
	Key       string
	Limit     int  // the most that all permits on Key may weigh; 0 for no limit, as in a read lock
	Weight    int  // 0 means 1
	Exclusive bool // admits no other permit, as a lock on Key does; excludes Limit and Weight
}

// places returns how many permits like this one fit.
func (p Permit) places() int {
	if p.Exclusive {
		return 1
	} else if p.Limit == 0 {
		return math.MaxInt
	}
	return p.Limit / max(p.Weight, 1)
}

// isMalformed reports whether a node refuses the permit's numbers, whatever is held.
func (p Permit) isMalformed() bool {
	if p.Exclusive {
		return p.Limit != 0 || p.Weight != 0 && p.Weight != 1
	}
	return p.Weight < 0 || p.places() < 1 || int64(max(p.Limit, p.Weight)) > math.MaxUint32
}

// usesOwnKey reports whether the lease is on a key that is named like its owner.
func (o *Options) usesOwnKey(key string) bool { return o.Shared || o.Limit != 0 || key == "" }

// apply completes a request for the lease. Whoever shares a key holds a lease on a key of its own,
// which is named like its owner, with a permit on the shared one.
func (o *Options) apply(r *request) error {
	r.ttl, r.grace, r.meta, r.permits = o.TTL, o.Grace, o.Meta, o.Permits
	if r.ttl == 0 {
		r.ttl = 30 * time.Second
	}
	switch {
	case r.ttl < 10*time.Millisecond || r.ttl > 24*time.Hour:
		return errorf(ErrInvalid, "TTL must be 10ms to 24h (got %v); it is a time.Duration, such as 30*time.Second", r.ttl)
	case o.MaxHold != 0 && o.MaxHold < 10*time.Millisecond:
		return errorf(ErrInvalid,
			"MaxHold must be at least 10ms, or 0 for no limit (got %v); it is a time.Duration, such as 5*time.Minute", o.MaxHold)
	case o.MaxHold != 0 && r.method != "acquire":
		return errorf(ErrInvalid, "only Lock, TryLock, Do and Campaign take a MaxHold (got %v)", o.MaxHold)
	case o.Grace != 0 && r.method != "claim":
		return errorf(ErrInvalid, "only Claim and Teardown take a Grace (got %v)", o.Grace)
	case o.Shared && o.Limit != 0 || o.Weight != 0 && o.Limit == 0:
		return errorf(ErrInvalid, "Shared excludes Limit, and Weight needs it")
	case o.Shared || o.Limit != 0:
		own, i := Permit{Key: r.key, Limit: o.Limit, Weight: o.Weight}, len(r.permits)
		for i > 0 && r.permits[i-1].places() >= own.places() {
			i-- // It goes behind the last narrower one, whose backlog then does not block it.
		}
		r.key, r.permits = r.owner, slices.Insert(slices.Clone(r.permits), i, own)
	case r.key == "" && len(r.permits) > 0:
		r.key = r.owner
	}
	if o.MaxHold != 0 {
		r.ttl = capTTL(r.ttl, o.MaxHold)
	}
	if len(r.meta) > metaMax || len(r.permits) > permitsMax {
		return errorf(ErrInvalid, "a lease has at most %d bytes of Meta and %d permits (got %d and %d)",
			metaMax, permitsMax, len(r.meta), len(r.permits))
	}
	for _, p := range r.permits {
		if err := checkKey(p.Key); err != nil {
			return err
		}
	}
	return checkKey(r.key)
}

func checkKey(key string) error {
	if key == "" || len(key) > keyMax {
		return errorf(ErrInvalid, "a key must have 1 to %d bytes (got %d)", keyMax, len(key))
	}
	return nil
}

// capTTL returns the TTL for a lease that may be held for hold more. It ends about a second after
// that, so that a paused process frees the key too. A holder relies on 99% of a TTL.
func capTTL(ttl, hold time.Duration) time.Duration {
	if hold >= ttl {
		return ttl
	}
	return min(ttl, max(hold, 0)*100/99+time.Second)
}
