package main

import (
	"fmt"
	"math/rand"
	"strings"
	"testing"
	"time"
)

// redisLine makes a line of "OP VALUE TTL CALL RETURN REPLY [TOKEN]", with times in milliseconds.
func redisLine(text string) string {
	var op, value, reply string
	var ttl, call, done, token int64
	_, _ = fmt.Sscan(text+" 0", &op, &value, &ttl, &call, &done, &reply, &token)
	field := "error"
	if reply == "YES" || reply == "NO" {
		field = "outcome"
	}
	return fmt.Sprintf(`{"kind":"redis","key":"k","op":%q,"value":%q,"ttl_ms":%d,"call_ns":%d,`+
		`"return_ns":%d,%q:%q,"token":%d}`+"\n", op, value, ttl, call*1e6, done*1e6, field, reply, token)
}

func judgeText(t *testing.T, text string) *report {
	h, err := readHistory(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return judgeHistory(h, byPosition, time.Minute)
}

func TestRedisStories(t *testing.T) {
	for story, good := range map[string]bool{
		"set a 100 0 1 YES, set b 100 2 3 NO, release a 0 4 5 YES, set b 100 6 7 YES":    true,
		"set a 100 0 1 YES, set b 100 98 99 YES":                                         true,
		"set a 100 0 1 YES, set b 100 97 98 YES":                                         false,
		"set a 100 0 1 YES, set a 100 2 3 YES":                                           false,
		"set a 100 0 1 YES, get - 0 2 3 NO":                                              false,
		"set a 100 0 1 YES, get b 0 2 3 YES":                                             false,
		"set a 100 0 1 YES, release b 0 2 3 YES":                                         false,
		"set a 100 0 1 YES, del - 0 2 3 YES, set_or_expire b 100 4 5 YES":                true,
		"set a 100 0 1 YES, get - 0 200 201 NO, get a 0 202 203 YES":                     false,
		"set a 100 0 1 YES, expire a 10 2 3 YES, set b 100 20 21 YES":                    true,
		"set a 100 0 1 YES, add a 100 2 9 YES, add a 100 3 8 YES, set b 100 250 251 YES": false,
		"set a 100 0 1 YES, release a 0 2 3 UNKNOWN, set b 100 9 10 YES":                 true,
		"set a 100 0 1 YES, release a 0 2 3 UNAVAILABLE, set b 100 9 10 YES":             false,
		"set b 100 0 1 NO": false,
		"set a 100 0 1 UNKNOWN, set b 100 2 3 NO, set b 100 4 5 YES":                     false,
		"set a 100 0 1 UNKNOWN, set b 100 2 3 NO, set b 100 104 105 YES":                 true,
		"set a 9 0 1 UNKNOWN, set b 9 2 3 NO, get - 0 20 21 NO, set b 9 22 23 NO":        false,
		"set a 100 0 1 UNKNOWN, get a 0 2 3 YES, set b 100 50 51 YES":                    false, // settled
		"set a 9 0 1 YES, token a 0 2 3 YES 7, set b 9 20 21 YES, token b 0 22 23 YES 8": true,
		"set a 9 0 1 YES, token a 0 2 3 YES 7, set b 9 20 21 YES, token b 0 22 23 YES 7": false,
		"set a 9 0 1 YES, token a 0 2 3 YES 7, token a 0 4 5 YES 8":                      false,
	} {
		text := ""
		for step := range strings.SplitSeq(story, ", ") {
			text += redisLine(step)
		}
		found := judgeText(t, text)
		if len(found.undecided) > 0 || (len(found.complaints) == 0) != good {
			t.Errorf("%s: good is %v, but: %s", story, good, complaintsOf(found))
		}
	}
}

// Sixteen commands overlap, and the replies of 200 are lost, half of them before they took effect.
func TestRedisContentionIsDecided(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	var text strings.Builder
	holder, until, lost := "", int64(0), 0
	for now := int64(100); now < 20000; now++ {
		if until < now {
			holder = ""
		}
		op, value, reply := "set", fmt.Sprint("v", now), "NO"
		if holder != "" && until-now < 45 && random.Intn(10) == 0 {
			op, value = "release", holder
		}
		unknown := lost < 200 && random.Intn(100) == 0
		if !unknown || random.Intn(2) == 0 {
			if op == "release" {
				holder, reply = "", "YES"
			} else if holder == "" {
				holder, until, reply = value, now+50, "YES"
			}
		}
		if unknown {
			lost, reply = lost+1, "UNKNOWN"
		}
		text.WriteString(redisLine(fmt.Sprint(op, " ", value, " 50 ", now-random.Int63n(16), " ",
			now+random.Int63n(16), " ", reply)))
	}
	if found := judgeText(t, text.String()); len(found.complaints)+len(found.undecided) > 0 {
		t.Fatal(complaintsOf(found))
	}
}

// With positions: what the port was granted is never settled, and additions add up exactly.
func TestRedisOperationsWithPositions(t *testing.T) {
	line := func(index int, fields string) string {
		return fmt.Sprintf(`{"kind":"op","key":"k","redis":true,"index":%d,"clock_ms":%[1]d,`+
			`"call_ns":%[1]d,"return_ns":%[1]d,%s}`+"\n", index, fields)
	}
	claim := `"op":"claim","owner":"a","ttl_ms":100,`
	add := `"op":"renew","add":true,"owner":"a","ttl_ms":50,`
	granted := line(1, claim+`"outcome":"GRANTED","token":5,"ms_left":100`)
	seen := func(left int) string {
		return line(3, fmt.Sprintf(`"op":"owner","outcome":"LEASE",`+
			`"holder":{"owner":"a","state":"own","token":5,"ms_left":%d}`, left))
	}
	for text, good := range map[string]bool{
		granted + line(2, add+`"outcome":"RENEWED","token":5,"ms_left":149`):                     true,
		granted + line(2, add+`"outcome":"RENEWED","token":5,"ms_left":50`):                      false,
		granted + line(2, add+`"error":"UNKNOWN"`) + seen(148):                                   true,
		granted + line(2, add+`"error":"UNKNOWN"`) + seen(198):                                   false,
		line(1, claim+`"error":"UNKNOWN"`) + seen(99):                                            true,
		line(1, claim+`"error":"UNKNOWN"`) + seen(99) + line(4, `"op":"owner","outcome":"NONE"`): false,
	} {
		if found := judgeText(t, text); (len(found.complaints) == 0) != good {
			t.Errorf("%sgood is %v, but: %s", text, good, complaintsOf(found))
		}
	}
}
