// The clients of a fail-over: a thousand leases of 2 s that are kept alive, each renewed by itself
// every 500 ms, by three holders of which each talks to the node beside it.
//
//	holders tenure SOCKET,SOCKET,SOCKET
//	holders etcd URL,URL,URL
//	holders tenure|etcd NODE,... grants     the longest time without a grant: see grants.go
//	holders etcd-leader URL,URL,URL     prints the number of the node that leads, from 0
//	holders etcd-crowd URL,URL,URL      many callers through an outage: see crowd.go
//	holders WORKLOAD CONNECTIONS SECONDS URL,...     bench_load for etcd: see load.go
//	holders mutex WAITERS SECONDS URL,...            bench_queue for etcd: see mutex.go
//
// `ready` is printed once all leases are granted. A line on standard input names a fault:
//
//	NODE MOVE_MS BEFORE_NS AFTER_NS
//
// The holder beside that node goes to the next one after so many milliseconds; the fault came
// between the two instants of CLOCK_MONOTONIC. When every lease has been renewed since then, one
// line of JSON says after how many milliseconds each holder was first served again, counting only
// renewals that were begun after the fault, and how many leases were lost. Input's end ends it.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	leaseCount  = 1000
	ttl         = 2 * time.Second
	renewEvery  = 500 * time.Millisecond
	attemptTime = 500 * time.Millisecond
	retryPause  = time.Millisecond
	giveUpAfter = 30 * time.Second
	followFor   = 5 * time.Second // after a fault; a holder not served by then counts as served then
)

// node is a connection to one node of a system.
type node interface {
	// grant makes leases and returns how the system names them.
	grant(ctx context.Context, count int) ([]any, error)
	// renew says whether the lease is still there; an error says nothing about that.
	renew(ctx context.Context, lease any) (bool, error)
	close()
}

type holder struct {
	mutex     sync.Mutex
	dial      func(number int) (node, error)
	number    int // of the node that it talks to
	node      node
	leases    []any
	renewed   []int64 // when the last renewal that succeeded was begun, per lease
	lost      int
	afterNs   int64 // of the last fault
	servedNs  int64 // the first success of a renewal begun after it
	nodeCount int
}

func nowNs() int64 {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return now.Nano()
}

func fail(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "holders:", err)
		os.Exit(1)
	}
}

// current is the connection to the present node, made anew where there is none.
func (h *holder) current() (node, error) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.node == nil {
		made, err := h.dial(h.number)
		if err != nil {
			return nil, err
		}
		h.node = made
	}
	return h.node, nil
}

// drop closes a connection that has failed, unless somebody has done so.
func (h *holder) drop(failed node) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.node == failed && failed != nil {
		h.node = nil
		failed.close()
	}
}

func (h *holder) move() {
	h.mutex.Lock()
	left := h.node
	h.number = (h.number + 1) % h.nodeCount
	h.node = nil
	h.mutex.Unlock()
	if left != nil {
		left.close()
	}
}

// keep renews one lease for ever, each time until it is told something.
func (h *holder) keep(idx int, first time.Time) {
	for next := first; ; next = next.Add(renewEvery) {
		if time.Now().After(next.Add(renewEvery)) {
			next = time.Now()
		}
		time.Sleep(time.Until(next))
		for !h.attempt(idx) {
			time.Sleep(retryPause)
		}
	}
}

func (h *holder) attempt(idx int) bool {
	node, err := h.current()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), attemptTime)
	defer cancel()
	begunNs := nowNs()
	isThere, err := node.renew(ctx, h.leases[idx])
	doneNs := nowNs()
	if err == errClosed {
		h.drop(node)
	}
	if err != nil {
		return false
	}
	var fresh []any
	if !isThere {
		if fresh, err = node.grant(ctx, 1); err != nil {
			return false
		}
	}
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if !isThere {
		h.lost++
		h.leases[idx] = fresh[0]
	}
	h.renewed[idx] = begunNs
	if h.servedNs == 0 && begunNs >= h.afterNs {
		h.servedNs = doneNs
	}
	return true
}

// recovered is true when every lease has been renewed since the last fault.
func (h *holder) recovered() bool {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	for _, begunNs := range h.renewed {
		if begunNs < h.afterNs {
			return false
		}
	}
	return true
}

func start(number int, nodeCount int, dial func(int) (node, error)) *holder {
	h := &holder{dial: dial, number: number, nodeCount: nodeCount}
	node, err := h.current()
	fail(err)
	ctx, cancel := context.WithTimeout(context.Background(), giveUpAfter)
	defer cancel()
	h.leases, err = node.grant(ctx, (leaseCount+number)/nodeCount)
	fail(err)
	h.renewed = make([]int64, len(h.leases))
	begin := time.Now()
	for idx := range h.leases {
		go h.keep(idx, begin.Add(renewEvery*time.Duration(idx)/time.Duration(len(h.leases))))
	}
	return h
}

func play(holders []*holder, line string) {
	var victim, moveMs int
	var beforeNs, afterNs int64
	_, err := fmt.Sscan(line, &victim, &moveMs, &beforeNs, &afterNs)
	fail(err)
	for _, h := range holders {
		h.mutex.Lock()
		h.afterNs, h.servedNs, h.lost = afterNs, 0, 0
		isBeside := h.number == victim
		h.mutex.Unlock()
		if isBeside {
			time.AfterFunc(time.Duration(moveMs)*time.Millisecond, h.move)
		}
	}
	end := time.Now().Add(followFor)
	result := struct {
		ServedMs  []float64 `json:"served_ms"`
		Lost      int       `json:"lost"`
		Recovered bool      `json:"recovered"`
	}{Recovered: true}
	for _, h := range holders {
		for !h.recovered() && time.Now().Before(end) {
			time.Sleep(10 * time.Millisecond)
		}
		result.Recovered = result.Recovered && h.recovered()
		h.mutex.Lock()
		if h.servedNs == 0 {
			h.servedNs = nowNs()
		}
		result.ServedMs = append(result.ServedMs, float64(h.servedNs-beforeNs)/1e6)
		result.Lost += h.lost
		h.mutex.Unlock()
	}
	fail(json.NewEncoder(os.Stdout).Encode(result))
}

func main() {
	if len(os.Args) == 5 && os.Args[1] == "mutex" {
		playMutex(os.Args[2], os.Args[3], strings.Split(os.Args[4], ","))
		return
	}
	if len(os.Args) == 5 {
		playLoad(os.Args[1], os.Args[2], os.Args[3], strings.Split(os.Args[4], ","))
		return
	}
	wantsGrants := len(os.Args) == 4 && os.Args[3] == "grants"
	if len(os.Args) != 3 && !wantsGrants {
		fmt.Fprintln(os.Stderr, "usage: holders tenure|etcd|etcd-leader NODE,NODE,... [grants]")
		os.Exit(2)
	}
	nodes := strings.Split(os.Args[2], ",")
	dial := func(number int) (node, error) { return dialTenure(nodes[number]) }
	switch os.Args[1] {
	case "etcd":
		dial = func(number int) (node, error) { return dialEtcd(nodes[number]) }
	case "etcd-crowd":
		playCrowd(nodes)
		return
	case "etcd-leader":
		fmt.Println(etcdLeader(nodes))
		return
	}
	if wantsGrants {
		playGrants(len(nodes), dial)
		return
	}
	var holders []*holder
	for number := range nodes {
		holders = append(holders, start(number, len(nodes), dial))
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		play(holders, lines.Text())
	}
}
