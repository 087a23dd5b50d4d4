package main

import (
	"fmt"
	"math"
	"sort"
)

// Histories of Redis clients. A reply has no position, clock or token, so expiry is judged in real
// time: a lock may end by itself at any moment from 0.99 of its TTL after it was asked for.
//
// The search walks along the returns and keeps every state that explains them. Porcupine follows one
// order at a time, and would try each subset of the UNKNOWN commands before giving one up.

const inFlightMax = 64

var redisOperations = map[string]bool{
	"set": true, "set_or_expire": true, "expire": true, "add": true, "release": true, "del": true,
	"get": true, "token": true,
}

func (h *history) addRedis(r *record) error {
	switch {
	case !redisOperations[r.Op]:
		return fmt.Errorf("unknown Redis operation %q", r.Op)
	case (r.Error == "") == (r.Outcome == ""):
		return fmt.Errorf("an operation has an outcome or an error")
	case notDone[r.Error]:
		return nil
	case r.Error == "UNKNOWN":
		if r.Op == "get" || r.Op == "token" || r.Op == "add" { // a later expiry explains nothing
			return nil
		}
	case r.Outcome != "YES" && r.Outcome != "NO":
		return fmt.Errorf("neither YES, NO nor a known error: %q", r.Outcome+r.Error)
	case r.Return < r.Call:
		return fmt.Errorf("answered before it was asked")
	case r.Op == "token" && r.Outcome == "YES" && r.Token == 0:
		return fmt.Errorf("the token is missing")
	}
	h.redis = append(h.redis, r)
	return nil
}

func (h *history) hasRedisAnswer() bool {
	for _, r := range h.redis {
		if r.Error == "" {
			return true
		}
	}
	return false
}

// lock is what may be true of a key, and which commands under way have taken effect.
type lock struct {
	held      bool
	anonymous bool // its value shows in no later reply
	value     string
	token     uint64 // 0: not seen
	tokenMin  uint64 // the largest one seen
	done      uint64 // by slot
}

type lockState struct {
	lock
	safe int64 // it does not expire before
	used [unknownWords]uint64
}

func safeFor(r *record) int64 { return r.TTL * 990000 }

func (s *lockState) end() {
	s.held, s.anonymous, s.value, s.token, s.safe = false, false, "", 0, 0
}

// apply carries the command out, and says whether its reply is YES.
func (s *lockState) apply(r *record) bool {
	mine := s.held && !s.anonymous && s.value == r.Value
	switch {
	case !s.held && (r.Op == "set" || r.Op == "set_or_expire"):
		s.held, s.value, s.safe = true, r.Value, r.Call+safeFor(r)
	case s.held && r.Op == "del", mine && r.Op == "release":
		s.end()
	case r.Op == "get":
		return s.held
	case !mine || r.Op == "set":
		return false
	case r.Op == "add":
		s.safe += safeFor(r)
	case r.Op != "token":
		s.safe = r.Call + safeFor(r)
	}
	return true
}

// explains is apply for a command with a reply, and says whether it is that reply.
func (s *lockState) explains(r *record) bool {
	if s.apply(r) != (r.Outcome == "YES") {
		return false
	}
	switch {
	case r.Outcome == "YES" && r.Op == "get":
		return !s.anonymous && s.value == r.Value
	case r.Outcome == "YES" && r.Op == "token":
		if s.token == 0 && r.Token > s.tokenMin {
			s.token, s.tokenMin = r.Token, r.Token
		}
		return s.token == r.Token
	}
	return true
}

// lockSet drops a state if another one may expire as early and has used up no other UNKNOWN command.
type lockSet map[lock][]lockState

func (set lockSet) add(s lockState) bool {
	var kept []lockState
	for _, other := range set[s.lock] {
		if other.safe <= s.safe && covers(other.used, s.used) {
			return false
		}
		if s.safe > other.safe || !covers(s.used, other.used) {
			kept = append(kept, other)
		}
	}
	set[s.lock] = append(kept, s)
	return true
}

// lockSearch is the walk along one key's history.
type lockSearch struct {
	unknowns []*record        // by earliest end
	earliest []int64          // of each: when a lock that it set may be over
	lastSeen map[string]int64 // of each value: the last return that says that the key has it
	inFlight [inFlightMax]*record
	states   []lockState
}

func newLockSearch(answered, unknowns []*record) *lockSearch {
	search := &lockSearch{unknowns: unknowns, lastSeen: map[string]int64{}, states: []lockState{{}}}
	for _, r := range answered {
		if r.Outcome == "YES" && r.Op != "del" {
			search.lastSeen[r.Value] = max(search.lastSeen[r.Value], r.Return)
		}
	}
	earliest := func(set *record) int64 {
		at := set.Call + safeFor(set)
		for _, u := range unknowns {
			if u.Value == set.Value && u.Op != "set" && u.Op != "del" {
				at = min(at, u.Call+safeFor(u))
			}
		}
		return at
	}
	sort.SliceStable(unknowns, func(a, b int) bool { return earliest(unknowns[a]) < earliest(unknowns[b]) })
	for _, u := range unknowns {
		search.earliest = append(search.earliest, earliest(u))
	}
	return search
}

// settle marks what is explained as things stand: it loses nothing by taking effect now.
func (search *lockSearch) settle(s lockState) lockState {
	for slot, r := range search.inFlight {
		looks := r != nil && (r.Outcome == "NO" || r.Op == "get" || r.Op == "token")
		if after := s; looks && after.explains(r) && after == s {
			s.done |= 1 << slot
		}
	}
	return s
}

// successors is what one expiry or one command may make of the state at that moment.
func (search *lockSearch) successors(s lockState, now int64) []lockState {
	var next []lockState
	if after := s; s.held && s.safe <= now {
		after.end()
		next = append(next, after)
	}
	for slot, r := range search.inFlight {
		if after := s; r != nil && s.done>>slot&1 == 0 && after.explains(r) {
			after.done |= 1 << slot
			next = append(next, after)
		}
	}
	// Locks whose values nobody will see can stand for each other: the one that ends first goes first.
	anonymous := false
	for i, u := range search.unknowns {
		after := s
		if u.Call > now || s.used[i/64]>>(i%64)&1 == 1 || !after.apply(u) {
			continue
		}
		if seen, ok := search.lastSeen[u.Value]; !s.held && (!ok || seen < now) {
			if anonymous {
				continue
			}
			anonymous, after.anonymous, after.value, after.safe = true, true, "", search.earliest[i]
		}
		after.used[i/64] |= 1 << (i % 64)
		next = append(next, after)
	}
	return next
}

// returns keeps the states in which the command of that slot has taken effect. False: too many.
func (search *lockSearch) returns(slot int) bool {
	now := search.inFlight[slot].Return
	seen, over := lockSet{}, lockSet{}
	queue := search.states
	for count := 0; len(queue) > 0; queue = queue[1:] {
		s := search.settle(queue[0])
		if !seen.add(s) {
			continue
		}
		if count++; count > statesMax {
			return false
		}
		if s.done>>slot&1 == 1 {
			s.done &^= 1 << slot
			over.add(s)
		} else {
			queue = append(queue, search.successors(s, now)...)
		}
	}
	search.inFlight[slot], search.states = nil, nil
	for _, states := range over {
		search.states = append(search.states, states...)
	}
	return true
}

// walk gives the first reply that nothing explains, or why it could not decide.
func (search *lockSearch) walk(answered []*record) (*record, string) {
	sort.SliceStable(answered, func(a, b int) bool { return answered[a].Call < answered[b].Call })
	for {
		first, free, at := -1, -1, int64(math.MaxInt64)
		for slot, r := range search.inFlight {
			if r == nil {
				free = slot
			} else if r.Return < at {
				first, at = slot, r.Return
			}
		}
		switch {
		case len(answered) > 0 && answered[0].Call <= at:
			if free < 0 {
				return nil, "too many commands at one time"
			}
			search.inFlight[free], answered = answered[0], answered[1:]
		case first < 0:
			return nil, ""
		default:
			r := search.inFlight[first]
			if !search.returns(first) {
				return nil, "too many possible states"
			}
			if len(search.states) == 0 {
				return r, ""
			}
		}
	}
}

// judgeRedis adds the findings on each key that Redis clients used.
func judgeRedis(h *history, found *report) {
	var names []string
	answered, unknowns := map[string][]*record{}, map[string][]*record{}
	for _, r := range h.redis {
		name := nameOf(r)
		if r.Error != "" {
			unknowns[name] = append(unknowns[name], r)
			found.unknown++
			continue
		}
		if answered[name] == nil {
			names = append(names, name)
		}
		answered[name] = append(answered[name], r)
		found.operations++
	}
	found.keys += len(names)
	for _, name := range names {
		found.largest = max(found.largest, len(answered[name])+len(unknowns[name]))
		if len(unknowns[name]) > unknownMax {
			found.undecided = append(found.undecided, name+": too many unknown operations")
			continue
		}
		bad, why := newLockSearch(answered[name], unknowns[name]).walk(answered[name])
		if why != "" {
			found.undecided = append(found.undecided, name+": "+why)
		} else if bad != nil {
			found.complaints = append(found.complaints, say("P6", "%s: nothing explains line %d: %s %q -> %s",
				name, bad.line, bad.Op, bad.Value, bad.Outcome))
		}
	}
}
