package tenure

import (
	"errors"
	"fmt"
)

// Errors for [errors.Is]. The first six are the kinds of an [*Error].
var (
	ErrInvalid      = errors.New("tenure: invalid")         // a bad argument, address or token file
	ErrUnavailable  = errors.New("tenure: unavailable")     // certainly not done; may be repeated
	ErrUnknown      = errors.New("tenure: outcome unknown") // may have been done
	ErrDenied       = errors.New("tenure: denied")          // no right, or an untrusted certificate
	ErrIncompatible = errors.New("tenure: incompatible")    // the node does not support the call
	ErrInternal     = errors.New("tenure: internal error")  // a node's bug or broken disk; not done
	ErrRefused      = errors.New("tenure: refused")         // any *Refusal
	ErrLost         = errors.New("tenure: lease lost")      // no longer certain to be the caller's
	ErrClosed       = errors.New("tenure: client closed")   // Client.Close was called
)

// The values of [Refusal.Outcome].
const (
	OutcomeHeld     = "HELD"      // another owner has the key, or a permit on it
	OutcomeFull     = "FULL"      // a limit is reached, or older waiters need the room
	OutcomeTeardown = "TEARDOWN"  // the key has a teardown marker
	OutcomeGrace    = "GRACE"     // the key had an owner within Options.Grace
	OutcomeLost     = "LOST"      // another lease has replaced the caller's
	OutcomeLapsed   = "LAPSED"    // the caller's lease has ended, and the key is free
	OutcomeStale    = "STALE"     // the lease has another token by now
	OutcomeNotOwner = "NOT_OWNER" // a release found no lease of the caller's
)

// The values of [Error.Status] that tell an operator what to do. A node has more, and a release may
// add others, so decide by the Kind whether to repeat a call.
const (
	StatusNoLeader      = "NO_LEADER"     // the node knows no leader
	StatusNoQuorum      = "NO_QUORUM"     // a majority of the voters does not answer
	StatusOverloaded    = "OVERLOADED"    // the node has too many requests or connections
	StatusDiskFull      = "DISK_FULL"     // the log cannot grow
	StatusLimit         = "LIMIT"         // the cluster has too many leases, permits or tickets
	StatusClosing       = "CLOSING"       // the node is shutting down
	StatusUninitialised = "UNINITIALISED" // the node belongs to no cluster yet
	StatusQuarantined   = "QUARANTINED"   // the node's state differs from that of the others
)

// An Error is a call that the cluster did not decide, or whose decision did not arrive.
type Error struct {
	Kind    error  // such as ErrUnavailable; errors.Is matches it
	Status  string // the node's exact reason, such as StatusNoLeader; empty if the client gave up
	Message string // the cause in words
	Err     error  // the error of the context or the system, if there is one
}

func (e *Error) Error() string        { return fmt.Sprintf("%v: %s", e.Kind, e.Message) }
func (e *Error) Is(target error) bool { return target == e.Kind }
func (e *Error) Unwrap() error        { return e.Err }

// errorf formats an Error. The operand of a %w becomes its Err.
func errorf(kind error, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Kind: kind, Message: err.Error(), Err: errors.Unwrap(err)}
}

// notDone returns the error for a call that met e before it was sent.
func (e *Error) notDone() *Error { return &Error{ErrUnavailable, e.Status, e.Message, e.Err} }

func isTransient(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknown)
}

// A Refusal is the cluster's decision not to grant, renew or release a lease. It matches
// [ErrRefused], and also [ErrLost] if it is about a lease that the caller had.
type Refusal struct {
	Key     string // the key that was asked for; after FULL, the one that has no room
	Outcome string // such as OutcomeHeld
	Holder  *Lease // the lease that is in the way, without Meta; or nil
	isLoss  bool
	cause   string // from Grant.Cause
	origin  error  // the Refusal of which this is a copy with the cause, or nil
}

func (r *Refusal) Error() string {
	text := fmt.Sprintf("%v: %q is %s", ErrRefused, r.Key, r.Outcome)
	if r.Holder != nil {
		text += fmt.Sprintf("; its holder is %s, with token %d", r.Holder.Owner, r.Holder.Token)
	}
	if r.cause != "" {
		text += " (cause: " + r.cause + ")"
	}
	return text
}

func (r *Refusal) Unwrap() error { return r.origin }

func (r *Refusal) Is(target error) bool { return target == ErrRefused || r.isLoss && target == ErrLost }
