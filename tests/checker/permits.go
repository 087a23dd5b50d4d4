package main

import (
	"fmt"
	"sort"
)

// Permits and tickets (Q1 to Q6 of the contract, but for Q5, which no finite history breaks).
//
// These checks span keys, so they do not search. They reason only from what is certain at a position
// of the log: the leases that answers show and that nothing can have ended, and the tickets that a
// describe shows both before and after it.

// whole is the weight of a lease on a key or of an exclusive permit, and the limit where none is named.
const whole = 1 << 48

// share is a permit of a request, or a holder or waiter that a describe shows.
type share struct {
	Key       string `json:"key"`
	Owner     string `json:"owner"`
	Token     uint64 `json:"token"`
	Ticket    uint64 `json:"ticket"`
	Weight    uint64 `json:"weight"`
	Limit     uint64 `json:"limit"`
	Exclusive bool   `json:"exclusive"`
}

// description is the whole answer to a describe, or what FULL says of the key that had no room.
type description struct {
	Key     string  `json:"key"`
	Used    uint64  `json:"used"`
	Limit   uint64  `json:"limit"`
	Waiting uint64  `json:"waiting"`
	Holders []share `json:"holders"`
	Waiters []share `json:"waiters"`
}

func (s share) weight() uint64 {
	if s.Exclusive {
		return whole
	}
	return max(s.Weight, 1)
}

func (s share) limit() uint64 {
	if s.Limit == 0 {
		return whole
	}
	return s.Limit
}

// needs is what a request wants of each key: all of its own, and then its permits.
func (r *record) needs() []share {
	needs := []share{{Key: r.Key, Exclusive: true}}
	if r.Permits != nil {
		needs = append(needs, *r.Permits...)
	}
	return needs
}

func (r *record) weightOn(ns, key string) uint64 {
	for _, need := range r.needs() {
		if r.Ns == ns && need.Key == key {
			return need.weight()
		}
	}
	return 0
}

// setQueuesApart takes the answers that say nothing of their own key's lease out of h.answered, which
// the other checks read: describe, withdraw, FULL, and a refusal that may name the holder of a permit.
// To those checks an acquire is a claim.
func (h *history) setQueuesApart() {
	shared := map[string]bool{}
	grantedKey := map[uint64]string{}
	for _, r := range append(append([]*record{}, h.answered...), h.unknown...) {
		for _, need := range r.needs()[1:] {
			shared[r.Ns+"/"+need.Key] = true
		}
		if r.grants() {
			grantedKey[r.Token] = nameOf(r)
		}
		if r.Op == "acquire" {
			r.Op, r.fair = "claim", true
		}
	}
	var answered, unknown []*record
	for _, r := range h.answered {
		byPermit := (r.Outcome == "HELD" || r.Outcome == "LOST") && shared[nameOf(r)] &&
			r.Holder != nil && grantedKey[r.Holder.Token] != nameOf(r)
		if r.Op == "describe" || r.Op == "withdraw" || r.Outcome == "FULL" || byPermit {
			h.queued = append(h.queued, r)
		} else {
			answered = append(answered, r)
		}
	}
	for _, r := range h.unknown {
		if r.Op != "describe" && r.Op != "withdraw" {
			unknown = append(unknown, r)
		}
	}
	h.answered, h.unknown, h.hasPermits = answered, unknown, len(shared) > 0
}

// knownLease is a lease that an answer has granted, and that no later answer has ended.
type knownLease struct {
	grant  *record
	expiry int64
}

// permitCheck follows the answers along the log.
type permitCheck struct {
	leases   map[string]knownLease // by key
	released map[uint64]bool       // tokens
	granted  map[uint64]*record    // by token
	unknown  map[string][]*record  // by key
	asked    map[string]int64      // by key and owner: when it first asked
	seen     map[string][]*record  // by key: its describes, along the log
	users    map[string][]*record  // by key: the requests that name it
	found    []complaint
}

func checkPermits(h *history) []complaint {
	if !h.hasPermits && len(h.queued) == 0 || !hasPositions(h) {
		return nil
	}
	c := &permitCheck{leases: map[string]knownLease{}, released: map[uint64]bool{},
		granted: map[uint64]*record{}, unknown: map[string][]*record{}, asked: map[string]int64{},
		seen: map[string][]*record{}, users: map[string][]*record{}}
	ordered := append(append([]*record{}, h.answered...), h.queued...)
	sort.SliceStable(ordered, func(a, b int) bool { return isBefore(ordered[a], ordered[b]) })
	for _, r := range append(append(append([]*record{}, ordered...), h.unknown...), h.unserved...) {
		who := nameOf(r) + " " + r.Owner
		if first, ok := c.asked[who]; !ok || r.Call < first {
			c.asked[who] = r.Call
		}
		for _, need := range r.needs() {
			c.users[r.Ns+"/"+need.Key] = append(c.users[r.Ns+"/"+need.Key], r)
		}
		if r.Error == "UNKNOWN" {
			c.unknown[nameOf(r)] = append(c.unknown[nameOf(r)], r)
		} else if r.Op == "describe" && r.Shown != nil {
			c.seen[nameOf(r)] = append(c.seen[nameOf(r)], r)
		}
	}
	for _, r := range ordered {
		c.follow(r)
	}
	return c.found
}

func (c *permitCheck) complain(promise string, r *record, format string, args ...any) {
	c.found = append(c.found, say(promise, "line %d: %s on %s: %s", r.line, r, nameOf(r),
		fmt.Sprintf(format, args...)))
}

func (c *permitCheck) follow(r *record) {
	known, held := c.leases[nameOf(r)]
	switch {
	case r.Op == "describe" && r.Shown != nil:
		c.checkDescription(r)
	case r.Outcome == "FULL":
		c.checkFull(r)
	case r.grants():
		delete(c.leases, nameOf(r))
		// A lease that passes to a new token keeps permits that are not checked again.
		if !r.Before && r.Holder == nil {
			c.checkGrant(r)
		}
		c.granted[r.Token] = r
		c.leases[nameOf(r)] = knownLease{r, r.Clock + r.MsLeft}
	case r.Outcome == "RENEWED" && held && known.grant.Token == r.Token:
		c.leases[nameOf(r)] = knownLease{known.grant, r.Clock + r.MsLeft}
	case r.Outcome == "RELEASED" && held && known.grant.Owner == r.Owner:
		c.released[known.grant.Token] = true
		delete(c.leases, nameOf(r))
	case r.Op == "purge" || r.Op == "release_all" || r.Op == "renew_all" || r.Outcome == "GRANTED":
		delete(c.leases, nameOf(r)) // it may have ended, or have another expiry
	}
}

// holding lists the leases that certainly have a share of the key at the position of r.
func (c *permitCheck) holding(r *record, key string) (grants []*record, used uint64) {
	for name, known := range c.leases {
		weight := known.grant.weightOn(r.Ns, key)
		certain := weight > 0 && known.expiry >= r.Clock
		for _, u := range c.unknown[name] {
			mayEnd := u.Owner == known.grant.Owner || u.Op == "take" || u.Op == "purge"
			certain = certain && !(mayEnd && u.Call <= r.Return)
		}
		if certain {
			grants, used = append(grants, known.grant), used+weight
		} else if known.expiry < r.Clock && r.Op != "describe" {
			delete(c.leases, name)
		}
	}
	return grants, used
}

func (c *permitCheck) checkGrant(r *record) {
	for _, need := range r.needs() {
		_, used := c.holding(r, need.Key)
		if used+need.weight() > need.limit() {
			promise := "Q2"
			if used >= whole || need.Exclusive {
				promise = "Q1"
			}
			c.complain(promise, r, "%s had used %d", need.Key, used)
			continue
		}
		limit := need.limit()
		for _, waiter := range c.ticketsAhead(r, need.Key) {
			used, limit = used+waiter.weight(), min(limit, waiter.limit())
		}
		if used+need.weight() > limit {
			c.complain("Q4", r, "an older ticket needed the room of %s", need.Key)
		}
	}
}

// ticketsAhead lists the tickets that certainly stood before an acquire in the queue of the key. Both
// of the nearest describes show them, and no refusal at an earlier key can have moved them meanwhile.
func (c *permitCheck) ticketsAhead(r *record, key string) []share {
	seen := c.seen[r.Ns+"/"+key]
	at := sort.Search(len(seen), func(i int) bool { return isBefore(r, seen[i]) })
	if !r.fair || at == 0 || at == len(seen) {
		return nil
	}
	before := seen[at-1]
	own := uint64(0) // unknown, unless it was shown or the caller came after the describe
	if c.asked[nameOf(r)+" "+r.Owner] > before.Return {
		own = 1<<64 - 1
	}
	stood := map[uint64]bool{}
	for _, waiter := range before.Shown.Waiters {
		stood[waiter.Ticket] = true
		if waiter.Key == r.Key && waiter.Owner == r.Owner {
			own = waiter.Ticket
		}
	}
	var ahead []share
	for _, waiter := range seen[at].Shown.Waiters {
		if stood[waiter.Ticket] && waiter.Ticket < own && c.comesFirst(r.Ns, waiter, key) {
			ahead = append(ahead, waiter)
		}
	}
	return ahead
}

// comesFirst says whether no key can refuse the waiter before this one does: it is the waiter's own
// key, or else its first permit, and nobody else uses its own key.
func (c *permitCheck) comesFirst(ns string, waiter share, key string) bool {
	if waiter.Key == key {
		return true
	}
	for _, r := range c.users[ns+"/"+waiter.Key] {
		if r.Owner != waiter.Owner || r.Key != waiter.Key ||
			r.Permits != nil && (*r.Permits)[0].Key != key {
			return false
		}
	}
	return true
}

// checkFull: FULL counts every lease that is there, and has a reason.
func (c *permitCheck) checkFull(r *record) {
	if r.Blocked == nil || r.weightOn(r.Ns, r.Blocked.Key) == 0 {
		c.complain("Q3", r, "it names no key of the request")
		return
	}
	if _, used := c.holding(r, r.Blocked.Key); used > r.Blocked.Used {
		c.complain("Q3", r, "used is %d, and the leases have %d", r.Blocked.Used, used)
	}
	if r.Blocked.Used+r.weightOn(r.Ns, r.Blocked.Key) <= r.Blocked.Limit &&
		(!r.fair || r.Blocked.Waiting == 0) {
		c.complain("Q3", r, "there was room")
	}
}

// checkDescription: the holders are the leases that exist, and each has asked for its lease.
func (c *permitCheck) checkDescription(r *record) {
	shown := map[string]bool{}
	sum := uint64(0)
	for _, holder := range r.Shown.Holders {
		shown[holder.Key], sum = true, sum+holder.weight()
		asked := c.granted[holder.Token] != nil && c.granted[holder.Token].Owner == holder.Owner
		for _, u := range c.unknown[r.Ns+"/"+holder.Key] {
			asked = asked || u.Owner == holder.Owner && u.Call <= r.Return
		}
		if !asked {
			c.complain("Q6", r, "no request of %s was granted %s", holder.Owner, holder.Key)
		}
		if c.released[holder.Token] {
			c.complain("Q3", r, "the released lease of %s still counts", holder.Key)
		}
	}
	if r.Holder == nil && r.Shown.Used != sum {
		c.complain("Q3", r, "used is %d, and the holders have %d", r.Shown.Used, sum)
	}
	grants, _ := c.holding(r, r.Key)
	for _, grant := range grants {
		if grant.Key != r.Key && !shown[grant.Key] {
			c.complain("Q3", r, "the permit of %s is missing", grant.Key)
		}
	}
}
