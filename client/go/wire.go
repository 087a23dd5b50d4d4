// This file encodes requests and decodes replies (protocol.md, 2). It does so field by field, since
// reflection would cost more than the rest of a call.

package tenure

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

const typeRequest, typeReply, typeChanges = 0, 1, 2

const messageMax, depthMax = 8 << 20, 8 // bytes, and nested arrays and maps (protocol.md, 1.5)

// A request has the parameters of one method. Each is left out while it is zero.
type request struct {
	method, ns, owner, key, prefix, accessToken string

	ifToken  uint64
	whyToken uint64
	ttl      time.Duration
	wait     time.Duration // implies stay
	grace    time.Duration // implies adopt
	timeout  time.Duration // counted by the node from receipt
	deadline time.Duration // on the clock of now; replaces timeout
	destroy  bool
	isLogin  bool // names this process
	meta     []byte
	permits  []Permit
	channel  *channel
}

// A reply has what this client uses of a reply about one key, or of a watch's message.
type reply struct {
	outcome, clusterID       string
	clockMs, waitedMs, token uint64
	cause, taker             string // of a lease that has ended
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

// pidNamespace returns the inode number of this process's PID namespace, or 0 if that is the
// host's or unknown.
func pidNamespace() (inode uint64) {
	const ofHost = 0xEFFFFFFC // PROC_PID_INIT_INO in Linux
	link, _ := os.Readlink("/proc/self/ns/pid")
	if _, err := fmt.Sscanf(link, "pid:[%d]", &inode); err != nil || inode == ofHost {
		return 0
	}
	return inode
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
	put(e, "why_token", r.whyToken)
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
	if r.isLogin {
		host, _ := os.Hostname()
		path, _ := os.Executable()
		_, program := filepath.Split(path)
		put(e, "client_host", host)
		put(e, "client_pid", os.Getpid())
		put(e, "client_pid_namespace", pidNamespace())
		put(e, "client_program", program)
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
// It leaves only single values to msgpack, which allocates and recurses as far as a peer asks.
type decoder struct {
	budget io.LimitedReader // ends the stream within a message that is too long
	in     *bufio.Reader
	unpack *msgpack.Decoder
	depth  int
	err    error
}

func newDecoder(r io.Reader) *decoder {
	d := &decoder{budget: io.LimitedReader{R: r}}
	d.in = bufio.NewReaderSize(&d.budget, 32<<10)
	d.unpack = msgpack.NewDecoder(d.in)
	return d
}

func decode[T any](d *decoder, read func() (T, error)) (value T) {
	if d.err == nil {
		value, d.err = read()
	}
	return value
}

// require fails the decoder unless the peer has kept a rule.
func (d *decoder) require(isKept bool) {
	if !isKept && d.err == nil {
		d.err = errors.New("the peer does not speak Tenure's protocol")
	}
}

// length reads the header of a string, an array or a map. The length of nil is -1.
func (d *decoder) length(header func() (int, error)) int {
	n := decode(d, header)
	d.require(n >= -1 && n <= messageMax)
	return n
}

// each reads the header of an array or a map, and calls read for each element or entry.
func (d *decoder) each(header func() (int, error), read func()) {
	d.depth++
	d.require(d.depth <= depthMax)
	for n := d.length(header); n > 0 && d.err == nil; n-- {
		read()
	}
	d.depth--
}

// entries reads a map. The function gets each name, which is valid until it reads the value.
func (d *decoder) entries(read func(name []byte)) {
	d.require(!msgpcode.IsExt(decode(d, d.unpack.PeekCode))) // msgpack would skip its header.
	d.each(d.unpack.DecodeMapLen, func() {
		size := d.length(d.unpack.DecodeBytesLen)
		name := decode(d, func() ([]byte, error) { return d.in.Peek(size) })
		d.in.Discard(len(name))
		read(name)
	})
}

// text reads a str or a bin.
func (d *decoder) text() string {
	size := max(d.length(d.unpack.DecodeBytesLen), 0)
	return decode(d, func() (string, error) {
		if size <= d.in.Size() { // One copy is enough for a text that fits into the buffer.
			text, err := d.in.Peek(size)
			d.in.Discard(len(text))
			return string(text), err
		}
		text := make([]byte, size)
		_, err := io.ReadFull(d.in, text)
		return string(text), err
	})
}

func (d *decoder) skip() {
	switch code := decode(d, d.unpack.PeekCode); {
	case msgpcode.IsFixedArray(code) || code == msgpcode.Array16 || code == msgpcode.Array32:
		d.each(d.unpack.DecodeArrayLen, d.skip)
	case msgpcode.IsFixedMap(code) || code == msgpcode.Map16 || code == msgpcode.Map32:
		d.entries(func([]byte) { d.skip() })
	case msgpcode.IsString(code) || msgpcode.IsBin(code):
		size := d.length(d.unpack.DecodeBytesLen)
		decode(d, func() (int, error) { return d.in.Discard(size) })
	default:
		d.require(!msgpcode.IsExt(code))
		decode(d, func() (any, error) { return nil, d.unpack.Skip() })
	}
}

// message reads a reply and its id, or else a watch's changes. Check d.err afterwards.
func (d *decoder) message(r *reply) (id uint32, isReply bool) {
	d.budget.N = messageMax
	size, kind := decode(d, d.unpack.DecodeArrayLen), decode(d, d.unpack.DecodeUint64)
	if isReply = size == 4 && kind == typeReply; isReply {
		id, r.err = decode(d, d.unpack.DecodeUint32), d.failure()
	} else {
		d.require(size == 3 && kind == typeChanges)
		d.text()
	}
	d.fields(r)
	if kind := kindOfCode[r.outcome]; kind != nil {
		r.err = errorf(kind, "the outcome for the key is %s", r.outcome)
	}
	return id, isReply
}

// fields reads a map and the maps within it, where none of these names has two meanings.
func (d *decoder) fields(r *reply) {
	d.entries(func(name []byte) {
		if r.outcome == "GRANTED" && string(name) == "holder" {
			name = nil // Nobody asks whom a take has displaced.
		}
		switch string(name) {
		case "clock_ms":
			r.clockMs = decode(d, d.unpack.DecodeUint64)
		case "waited_ms":
			r.waitedMs = decode(d, d.unpack.DecodeUint64)
		case "token":
			r.token = decode(d, d.unpack.DecodeUint64)
		case "outcome":
			r.outcome = d.text()
		case "key":
			r.keys = append(r.keys, d.text())
		case "cause":
			r.cause = d.text()
		case "taker":
			r.taker = d.text()
		case "has_leader":
			r.hasLeader = decode(d, d.unpack.DecodeBool)
		case "cluster_id":
			r.clusterID = d.text()
		case "holder":
			r.lease = d.lease()
		case "fields", "blocked":
			d.fields(r)
		case "leases":
			d.each(d.unpack.DecodeArrayLen, func() { r.lease = d.lease() })
		case "outcomes", "changes", "ended":
			d.each(d.unpack.DecodeArrayLen, func() { d.fields(r) })
		default:
			d.skip()
		}
	})
}

// lease reads a lease, which may be nil.
func (d *decoder) lease() (l *Lease) {
	if decode(d, d.unpack.PeekCode) != msgpcode.Nil {
		l = new(Lease)
	}
	d.entries(func(name []byte) {
		switch string(name) {
		case "owner":
			l.Owner = d.text()
		case "state":
			l.Teardown = d.text() == "del"
		case "token":
			l.Token = decode(d, d.unpack.DecodeUint64)
		case "meta":
			l.Meta = append(l.Meta, d.text()...)
		default:
			d.skip()
		}
	})
	return l
}

var kindOfCode = map[string]error{
	"INVALID": ErrInvalid, "UNAVAILABLE": ErrUnavailable, "UNKNOWN": ErrUnknown,
	"DENIED": ErrDenied, "INCOMPATIBLE": ErrIncompatible, "INTERNAL": ErrInternal,
}

// failure reads the error of a reply, which may be nil.
func (d *decoder) failure() *Error {
	if decode(d, d.unpack.PeekCode) == msgpcode.Nil {
		d.skip()
		return nil
	}
	m := map[string]string{}
	d.entries(func(name []byte) {
		switch name := string(name); name {
		case "code", "status", "message", "detail", "field", "value", "rule":
			m[name] = d.text()
		default:
			d.skip()
		}
	})
	e := &Error{Kind: kindOfCode[m["code"]], Status: m["status"], Message: m["message"]}
	if e.Kind == nil {
		e.Kind = ErrUnknown
	}
	if m["rule"] != "" {
		e.Message = fmt.Sprintf("%s %s (got %s)", m["field"], m["rule"], m["value"])
	}
	if m["detail"] != "" {
		e.Message += ": " + m["detail"]
	}
	e.Message += refusalHint(e)
	return e
}
