// Tests of the encodings against the examples in tests/golden, and of addresses.

package tenure

import (
	"bytes"
	"encoding/hex"
	"errors"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// golden returns the lines of a file in tests/golden, each cut in two at the separator.
func golden(t testing.TB, name, separator string) map[string]string {
	text, err := os.ReadFile(filepath.Join("..", "..", "tests", "golden", name))
	if err != nil {
		t.Fatal(err)
	}
	lines := map[string]string{}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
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

func FuzzDecoder(f *testing.F) {
	for _, message := range goldenMessages(f) {
		f.Add(message)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if r, d := decodeMessage(message); d.err == nil && r.err != nil && r.err.Kind == nil {
			t.Error("an error without a kind")
		}
	})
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
