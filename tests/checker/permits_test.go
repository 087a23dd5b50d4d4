package main

import (
	"fmt"
	"strings"
	"testing"
)

// sequence makes a history of operations that follow each other, 10 ms apart.
func sequence(operations ...string) []string {
	lines := []string{fresh}
	for i, operation := range operations {
		lines = append(lines, fmt.Sprintf(`{"kind":"op",%s,"call_ns":%d,"return_ns":%d,`+
			`"index":%d,"clock_ms":%d}`, operation, i*10+1, i*10+2, i+1, i*10))
	}
	return lines
}

// ask is a request for the key that is named after its owner, with one permit on "s".
func ask(op, owner, permit, answer string) string {
	return fmt.Sprintf(`"op":%q,"key":%q,"owner":%q,"ttl_ms":35,"permits":[{"key":"s",%s}],%s`,
		op, owner, owner, permit, answer)
}

func grantOf(token int) string {
	return fmt.Sprintf(`"outcome":"GRANTED","token":%d,"ms_left":35`, token)
}

func fullAt(used, waiting int) string {
	return fmt.Sprintf(`"outcome":"FULL","blocked":{"key":"s","used":%d,"limit":2,"waiting":%d}`,
		used, waiting)
}

func describeOf(used int, holders, waiters string) string {
	return fmt.Sprintf(`"op":"describe","key":"s","outcome":"NONE",`+
		`"shown":{"used":%d,"holders":[%s],"waiters":[%s]}`, used, holders, waiters)
}

// Each flaw stands beside a history that differs as little as possible, and is good.
func TestPermitsAndTickets(t *testing.T) {
	const (
		one      = `"weight":1,"limit":2`
		two      = `"weight":2,"limit":2`
		holderA  = `{"key":"a","owner":"a","token":1,"weight":1}`
		waiterW  = `{"key":"w","owner":"w","ticket":2,"weight":2,"limit":2}`
		releaseA = `"op":"release","key":"a","owner":"a","outcome":"RELEASED"`
		lostA    = `"op":"release","key":"a","owner":"a","error":"UNKNOWN"`
		pause    = `"op":"owner","key":"other","outcome":"NONE"`
	)
	a := ask("acquire", "a", one, grantOf(1))
	writer := `"op":"acquire","key":"s","owner":"b","ttl_ms":35,`
	heldByA := `"outcome":"HELD","holder":{"owner":"a","state":"own","token":1,"ms_left":25}`
	queue := describeOf(1, holderA, waiterW)
	passed := describeOf(2, holderA+`,{"key":"b","owner":"b","token":3,"weight":1}`, waiterW)
	for _, c := range []struct {
		name, promise string
		bad, good     []string
	}{
		{"a writer beside a reader", "Q1",
			sequence(a, writer+grantOf(2)), sequence(a, writer+heldByA)},
		{"an exclusive permit beside another", "Q1",
			sequence(a, ask("claim", "b", `"exclusive":true`, grantOf(2))),
			sequence(a, releaseA, ask("claim", "b", `"exclusive":true`, grantOf(2)))},
		{"above the limit", "Q2",
			sequence(a, ask("claim", "b", two, grantOf(2))),
			sequence(a, lostA, ask("claim", "b", two, grantOf(2)))},
		{"before the holder has expired", "Q2",
			sequence(a, pause, pause, ask("claim", "b", two, grantOf(2))),
			sequence(a, pause, pause, pause, ask("claim", "b", two, grantOf(2)))},
		{"a leaked permit", "Q3",
			sequence(a, releaseA, describeOf(1, holderA, "")),
			sequence(a, releaseA, describeOf(0, "", ""))},
		{"a counter that drifts", "Q3",
			sequence(a, describeOf(2, holderA, "")), sequence(a, describeOf(1, holderA, ""))},
		{"a lost permit", "Q3",
			sequence(a, describeOf(0, "", "")), sequence(a, lostA, describeOf(0, "", ""))},
		{"FULL with room", "Q3",
			sequence(a, ask("acquire", "b", one, fullAt(1, 0))),
			sequence(a, ask("acquire", "b", one, fullAt(1, 1)))},
		{"a small weight passes a large one", "Q4",
			sequence(a, queue, ask("acquire", "b", one, grantOf(3)), passed),
			sequence(a, queue, ask("claim", "b", one, grantOf(3)), passed)},
		{"a newcomer passes, where a wait that failed may have left an older ticket", "Q4",
			sequence(a, queue, ask("acquire", "b", one, `"error":"UNAVAILABLE"`),
				ask("acquire", "b", one, grantOf(3)), passed),
			sequence(ask("acquire", "b", one, `"error":"UNAVAILABLE"`), a, queue,
				ask("acquire", "b", one, grantOf(3)), passed)},
		{"a grant to a waiter that has left", "Q6",
			sequence(ask("acquire", "a", one, fullAt(2, 0)), describeOf(1, holderA, "")),
			sequence(ask("acquire", "a", one, `"error":"UNKNOWN"`), describeOf(1, holderA, ""))},
	} {
		if found := judgeLines(t, c.good...); len(found.complaints) > 0 {
			t.Errorf("%s: the good history is refused: %s", c.name, complaintsOf(found))
		}
		if said := complaintsOf(judgeLines(t, c.bad...)); !strings.HasPrefix(said, c.promise) {
			t.Errorf("%s: wanted %s, found %q", c.name, c.promise, said)
		}
	}
}
