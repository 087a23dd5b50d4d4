// This file chooses the owner of each lease. A node remembers an owner for minutes after its last
// lease, so a new one for every lock would fill the node's memory.

package tenure

import (
	"strconv"
	"sync"
)

// Calls that need a new owner give theirs back too, so the pool needs a limit.
const idleOwnersMax = 1 << 16

// An ownerPool lends an owner to one lease at a time. So the holders of one client exclude each
// other. An owner that is not given back is never used again, and costs the client nothing.
type ownerPool struct {
	prefix string // ends with random digits of this client

	mu    sync.Mutex
	count uint64 // how many it has made
	idle  []uint64
}

// borrow returns the number of an owner that has no lease, no ticket and no request under way.
func (p *ownerPool) borrow(mustBeNew bool) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := len(p.idle) - 1; last >= 0 && !mustBeNew {
		number := p.idle[last]
		p.idle = p.idle[:last]
		return number
	}
	p.count++
	return p.count
}

// giveBack takes an owner that surely has no lease or ticket, and whose requests were all answered.
// A request that came late could otherwise end or change the owner's next lease.
func (p *ownerPool) giveBack(number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) < idleOwnersMax {
		p.idle = append(p.idle, number)
	}
}

func (p *ownerPool) name(number uint64) string { return p.prefix + strconv.FormatUint(number, 10) }
