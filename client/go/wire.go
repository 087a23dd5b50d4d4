// This file encodes requests and decodes replies (protocol.md, 2). It does so field by field, since
// reflection would cost more than the rest of a call.

package tenure

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

const typeRequest, typeReply, typeChanges = 0, 1, 2

// A request has the parameters of one method. Each is left out while it is zero.
type request struct {
	method, ns, owner, key, prefix, accessToken string

	ifToken  uint64
	ttl      time.Duration
	wait     time.Duration // implies stay
	grace    time.Duration // implies adopt
	timeout  time.Duration // counted by the node from receipt
	deadline time.Duration // on the clock of now; replaces timeout
	destroy  bool
	meta     []byte
	permits  []Permit
	channel  *channel
}

// A reply has what this client uses of a reply about one key, or of a watch's message.
type reply struct {
	outcome, clusterID       string
	clockMs, waitedMs, token uint64
	hasLeader                bool
	keys                     []string // those that have changed, or the one without room
	lease                    *Lease   // the one that was read, or the holder in an outcome
	err                      *Error
}

// An encoder appends requests to its buffer, which cannot fail.
type encoder struct {
	bytes.Buffer
	pack   *msgpack.Encoder
	header int // where the open map begins
}

func newEncoder() *encoder {
	e := new(encoder)
	e.pack = msgpack.NewEncoder(&e.Buffer)
	return e
}

// openMap begins a map of at most 15 entries, whose header is one byte that counts them.
func (e *encoder) openMap() {
	e.header = e.Len()
	e.WriteByte(msgpcode.FixedMapLow)
}

// name adds an entry to the open map, and returns the encoder for its value.
func (e *encoder) name(name string) *msgpack.Encoder {
	e.Bytes()[e.header]++
	e.pack.EncodeString(name)
	return e.pack
}

// put adds an entry to the open map, unless its value is zero. A duration goes in milliseconds.
func put[T string | bool | int | uint64 | time.Duration](e *encoder, name string, value T) {
	if value == *new(T) {
		return
	}
	switch value := any(value).(type) {
	case string:
		e.name(name).EncodeString(value)
	case bool:
		e.name(name).EncodeBool(value)
	case int:
		e.name(name).EncodeInt(int64(value))
	case uint64:
		e.name(name).EncodeUint(value)
	case time.Duration:
		e.name(name).EncodeInt(value.Milliseconds())
	}
}

func (e *encoder) request(id uint32, r *request) {
	e.pack.EncodeArrayLen(4)
	e.pack.EncodeUint(typeRequest)
	e.pack.EncodeUint(uint64(id))
	e.pack.EncodeString(r.method)
	e.openMap()
	put(e, "ns", r.ns)
	put(e, "owner", r.owner)
	put(e, "key", r.key)
	put(e, "prefix", r.prefix)
	put(e, "!token", r.accessToken)
	put(e, "if_token", r.ifToken)
	put(e, "ttl_ms", r.ttl)
	put(e, "wait_ms", r.wait)
	put(e, "stay", r.wait != 0)
	put(e, "destroy", r.destroy)
	put(e, "adopt", r.grace != 0)
	put(e, "grace_ms", r.grace)
	put(e, "timeout_ms", r.timeout)
	put(e, "deadline_ns", uint64(r.deadline))
	if r.deadline != 0 && clockOffset() != 0 {
		put(e, "host_deadline_ns", uint64(r.deadline-clockOffset()))
	}
	if len(r.meta) > 0 {
		e.name("meta").EncodeBytes(r.meta)
	}
	if r.channel != nil {
		put(e, "!channel", r.channel.id)
		e.name("channel_ms").EncodeUint(r.channel.clockMs)
	}
	if len(r.permits) > 0 { // last, because each permit opens a map of its own
		e.name("!permits").EncodeArrayLen(len(r.permits))
	}
	for _, p := range r.permits {
		e.openMap()
		put(e, "key", p.Key)
		put(e, "weight", p.Weight)
		put(e, "limit", p.Limit)
		put(e, "exclusive", p.Exclusive)
	}
}

// A decoder reads messages from a stream. After an error it returns zero values, and keeps err.
type decoder struct {
	in     *bufio.Reader
	unpack *msgpack.Decoder
	err    error
}

func newDecoder(r io.Reader) *decoder {
	in := bufio.NewReaderSize(r, 32<<10)
	return &decoder{in: in, unpack: msgpack.NewDecoder(in)}
}

func decode[T any](d *decoder, read func() (T, error)) (value T) {
	if d.err == nil {
		value, d.err = read()
	}
	return value
}

// message reads a reply and its id, or else a watch's changes. Check d.err afterwards.
func (d *decoder) message(r *reply) (id uint32, isReply bool) {
	size, kind := decode(d, d.unpack.DecodeArrayLen), decode(d, d.unpack.DecodeUint64)
	if isReply = size == 4 && kind == typeReply; isReply {
		id, r.err = decode(d, d.unpack.DecodeUint32), d.failure()
	} else if size == 3 && kind == typeChanges {
		decode(d, d.unpack.DecodeString)
	} else if d.err == nil {
		d.err = errors.New("the peer does not speak Tenure's protocol")
	}
	d.fields(r)
	if kind := kindOfCode[r.outcome]; kind != nil {
		r.err = errorf(kind, "the outcome for the key is %s", r.outcome)
	}
	return id, isReply
}

// fields reads a map and the maps within it, where none of these names has two meanings.
func (d *decoder) fields(r *reply) {
	for n := decode(d, d.unpack.DecodeMapLen); n > 0 && d.err == nil; n-- {
		size := decode(d, d.unpack.DecodeBytesLen)
		name := decode(d, func() ([]byte, error) { return d.in.Peek(size) })
		d.in.Discard(len(name))
		if r.outcome == "GRANTED" && string(name) == "holder" {
			name = nil // Nobody asks whom a take has displaced, and it is slow to read.
		}
		switch string(name) {
		case "clock_ms":
			r.clockMs = decode(d, d.unpack.DecodeUint64)
		case "waited_ms":
			r.waitedMs = decode(d, d.unpack.DecodeUint64)
		case "token":
			r.token = decode(d, d.unpack.DecodeUint64)
		case "outcome":
			r.outcome = decode(d, d.unpack.DecodeString)
		case "key":
			r.keys = append(r.keys, decode(d, d.unpack.DecodeString))
		case "has_leader":
			r.hasLeader = decode(d, d.unpack.DecodeBool)
		case "cluster_id":
			r.clusterID = fmt.Sprint(decode(d, d.unpack.DecodeInterfaceLoose))
		case "holder":
			r.lease = d.lease()
		case "fields", "blocked":
			d.fields(r)
		case "leases":
			for n := decode(d, d.unpack.DecodeArrayLen); n > 0 && d.err == nil; n-- {
				r.lease = d.lease()
			}
		case "outcomes", "changes":
			for n := decode(d, d.unpack.DecodeArrayLen); n > 0 && d.err == nil; n-- {
				d.fields(r)
			}
		default:
			decode(d, func() (any, error) { return nil, d.unpack.Skip() })
		}
	}
}

// lease reads a lease, which may be nil.
func (d *decoder) lease() *Lease {
	m := decode(d, d.unpack.DecodeMap)
	if m == nil {
		return nil
	}
	l := &Lease{Owner: fmt.Sprint(m["owner"]), Teardown: m["state"] == "del"}
	l.Token, _ = strconv.ParseUint(fmt.Sprint(m["token"]), 10, 64) // an integer of any width
	if m["meta"] != nil {
		l.Meta = fmt.Appendf(nil, "%s", m["meta"]) // str or bin
	}
	return l
}

var kindOfCode = map[string]error{
	"INVALID": ErrInvalid, "UNAVAILABLE": ErrUnavailable, "UNKNOWN": ErrUnknown,
	"DENIED": ErrDenied, "INCOMPATIBLE": ErrIncompatible, "INTERNAL": ErrInternal,
}

// failure reads the error of a reply, which may be nil.
func (d *decoder) failure() *Error {
	m := decode(d, d.unpack.DecodeMap)
	if m == nil {
		return nil
	}
	text := func(name string) string { s, _ := m[name].(string); return s }
	e := &Error{Kind: kindOfCode[text("code")], Status: text("status"), Message: text("message")}
	if e.Kind == nil {
		e.Kind = ErrUnknown
	}
	if text("rule") != "" {
		e.Message = fmt.Sprintf("%s %s (got %s)", text("field"), text("rule"), text("value"))
	}
	if text("detail") != "" {
		e.Message += ": " + text("detail")
	}
	return e
}
