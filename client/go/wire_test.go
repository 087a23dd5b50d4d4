// Tests of the encodings against the examples in tests/golden, and of addresses.

package tenure

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime/metrics"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// golden returns the lines of a file in tests/golden, each cut in two at the separator.
func golden(t testing.TB, name, separator string) map[string]string {
	text, err := os.ReadFile(filepath.Join("..", "..", "tests", "golden", name))
	if err != nil {
		t.Fatal(err)
	}
	lines := map[string]string{}
	for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		if left, right, _ := strings.Cut(line, separator); !strings.HasPrefix(line, "#") {
			lines[left] = right
		}
	}
	return lines
}

func goldenMessages(t testing.TB) map[string][]byte {
	messages := map[string][]byte{}
	for _, file := range []string{"protocol_replies.hex", "protocol_changes.hex"} {
		for name, digits := range golden(t, file, ": ") {
			messages[name], _ = hex.DecodeString(digits)
		}
	}
	return messages
}

func decodeMessage(message []byte) (r reply, d *decoder) {
	d = newDecoder(bytes.NewReader(message))
	d.message(&r)
	return r, d
}

func TestGoldenMessagesAreReadToTheirEnd(t *testing.T) {
	for name, message := range goldenMessages(t) {
		if _, d := decodeMessage(message); d.err != nil || d.in.Buffered() != 0 {
			t.Errorf("%s: error %v, %d bytes left", name, d.err, d.in.Buffered())
		}
		for size := 0; size < len(message); size += 1 + len(message)/50 {
			if _, d := decodeMessage(message[:size]); d.err == nil {
				t.Errorf("%s: its first %d bytes were taken for a message", name, size)
			}
		}
	}
}

func TestGoldenValues(t *testing.T) {
	messages := goldenMessages(t)
	if r, _ := decodeMessage(messages["take"]); !reflect.DeepEqual(r, reply{outcome: "GRANTED", token: 1, clockMs: 1000}) {
		t.Errorf("take: %+v", r)
	}
	r, _ := decodeMessage(messages["owner"])
	if l := r.lease; l.Owner != "host:2" || l.Token != 1<<64-1 || !l.Teardown || len(l.Meta) != 265 {
		t.Errorf("owner: %+v", l)
	}
}

func TestDecoderAllocatesOnlyWhatItKeeps(t *testing.T) {
	const grant = "\x94\x01\x01\xc0\x82\xa7outcome\xa7GRANTED\xa6holder\x81\xa5owner\xa5other"
	d, r := newDecoder(strings.NewReader(strings.Repeat(grant, 101))), new(reply)
	if count := testing.AllocsPerRun(100, func() { d.message(r) }); count != 1 || d.err != nil {
		t.Errorf("%v allocations for one outcome, error %v", count, d.err)
	}
}

// badMessages break a limit of the protocol, at each place where the decoder reads a value.
func badMessages() (messages []string) {
	const result = "\x94\x01\x01\xc0"
	for _, place := range []string{
		"\x94\x01\x01\x81\xa1x", "\x94\x01\x01\x81\xa4code", "\x93\x02", result + "\x81", result + "\x81\xa1x",
		result + "\x81\xaacluster_id", result + "\x81\xa6leases", result + "\x81\xa8outcomes",
		result + "\x81\xa6holder\x81\xa1x", result + "\x81\xa6holder\x81\xa4meta",
	} {
		for _, header := range []string{"\xdd", "\xdf", "\xdb", "\xc6", "\xc9"} { // array, map, str, bin, ext
			messages = append(messages, place+header+"\x7f\xff\xff\xff", place+header+"\xff\xff\xff\xff")
		}
		messages = append(messages, place+strings.Repeat("\x91", 20), place+strings.Repeat("\x81\xa1x", 20))
	}
	return append(messages, result+strings.Repeat("\x81\xa6fields", 20), result+"\xc8000\xc0")
}

// A silentPeer keeps its connection open, and records that the decoder has waited for it.
type silentPeer struct{ wasAwaited bool }

func (p *silentPeer) Read([]byte) (int, error) {
	p.wasAwaited = true
	return 0, io.EOF
}

func TestBadMessageFailsWithoutWaitingForMore(t *testing.T) {
	t.Parallel()
	for _, message := range badMessages() {
		peer := new(silentPeer)
		d := newDecoder(io.MultiReader(strings.NewReader(message), peer))
		if d.message(new(reply)); d.err == nil || peer.wasAwaited {
			t.Errorf("%q: error %v, waited: %v", message, d.err, peer.wasAwaited)
		}
	}
}

func TestLimitOfSizeHoldsForEachMessage(t *testing.T) {
	t.Parallel()
	text := "\xa1x\xdb\x00\x50\x00\x00" + strings.Repeat("x", 5<<20)
	fits, tooLong := "\x94\x01\x01\xc0\x81"+text, "\x94\x01\x01\xc0\x82"+text+text
	d := newDecoder(strings.NewReader(fits + fits + tooLong))
	for i, isGood := range []bool{true, true, false} {
		if d.message(new(reply)); (d.err == nil) != isGood {
			t.Fatalf("message %d: error %v", i, d.err)
		}
	}
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// Fuzz with: go test -run=^$ -fuzz=FuzzDecoder
func FuzzDecoder(f *testing.F) {
	for _, message := range goldenMessages(f) {
		f.Add(message)
	}
	for _, message := range badMessages() {
		f.Add([]byte(message))
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		before := allocatedBytes()
		r, d := decodeMessage(message)
		if size := allocatedBytes() - before; size > 32<<20+100*uint64(len(message)) {
			t.Errorf("%d bytes were allocated", size)
		}
		if d.err != nil {
			return
		} else if r.err != nil && r.err.Kind == nil {
			t.Error("an error without a kind")
		}
		// The next message must begin where another decoder says that this one ends.
		rest := bytes.NewReader(message)
		if err := msgpack.NewDecoder(rest).Skip(); err != nil {
			t.Errorf("malformed MessagePack was accepted: %v", err)
		} else if left, _ := io.ReadAll(d.in); len(left) != rest.Len() {
			t.Errorf("%d bytes are left, want %d", len(left), rest.Len())
		}
	})
}

func TestConstantsAreTheNodesWords(t *testing.T) {
	t.Parallel()
	for file, words := range map[string][]string{
		"docs/protocol.md": {OutcomeHeld, OutcomeFull, OutcomeTeardown, OutcomeGrace, OutcomeLost,
			OutcomeLapsed, OutcomeStale, OutcomeNotOwner},
		"fsm/base/status.h": {StatusNoLeader, StatusNoQuorum, StatusOverloaded, StatusDiskFull,
			StatusLimit, StatusClosing, StatusUninitialised, StatusQuarantined},
	} {
		text, err := os.ReadFile("../../" + file)
		for _, word := range words {
			if !regexp.MustCompile(`[ (]` + word + `,`).Match(text) {
				t.Errorf("%s does not list %s (error: %v)", file, word, err)
			}
		}
	}
}

func TestGoldenURLs(t *testing.T) {
	here, _ := os.Getwd()
	for url, want := range golden(t, "urls.txt", " => ") {
		a, err := parseAddress(url)
		got := "invalid"
		if err == nil {
			places := []string{a.socket}
			for _, h := range a.hosts {
				places = append(places, net.JoinHostPort(h.host, h.port))
			}
			if a.caFile == "" {
				a.caFile = "-"
			}
			got = strings.TrimSpace(strings.Join(places, " ")) + " | " + a.tokenFile + " | " + a.caFile
			got = strings.ReplaceAll(got, "| "+here+"/", "| ")
		} else if !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: %v", url, err)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", url, got, want)
		}
	}
}
