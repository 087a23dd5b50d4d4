// The workloads of ../load.c for etcd, with the same loop, keys, histogram and output. Each
// connection is a client of its own, with one lease for all its keys. A write is one transaction.
//
//	take, owner, contend   as there
//	mixed                  a renewal is KeepAliveOnce, which etcd does not replicate
//	mixed_txn              a renewal compares the owner and puts the key again
//	renew_all              KeepAliveOnce for the lease of all keys
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"math/rand"
	"os"
	"sort"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	keyCount = 10000
	hotKeys  = 100
	txnOps   = 128 // the most that etcd takes by default
	loadTTLS = 120
	subBits  = 6 // of ../histogram.h
	// Of load that is not measured: etcd applies and commits the first keys after it has answered.
	settleTime = 200 * time.Millisecond
)

type tally struct {
	mutex                   sync.Mutex
	buckets                 [(64 - subBits) << subBits]int
	ops, errors, unexpected int
	longest                 time.Duration
}

func (t *tally) add(took time.Duration, expected bool, err error) {
	bucket := int(took)
	if shift := bits.Len64(uint64(took)) - 1 - subBits; shift >= 0 {
		bucket = shift<<subBits + int(took>>shift)
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.buckets[bucket]++
	t.ops++
	if took > t.longest {
		t.longest = took
	}
	if err != nil {
		t.errors++
	} else if !expected {
		t.unexpected++
	}
}

// msAt is the lower edge of the bucket at so many thousandths of the way.
func (t *tally) msAt(perMille int) float64 {
	bucket := 0
	for seen := t.buckets[0]; seen <= t.ops*perMille/1000; seen += t.buckets[bucket] {
		bucket++
	}
	if shift := bucket>>subBits - 1; shift > 0 {
		bucket = (bucket - shift<<subBits) << shift
	}
	return float64(bucket) / 1e6
}

// table is what the callers share. An element of held belongs to the key's caller.
type table struct {
	keys    [keyCount]string
	held    [keyCount]bool
	hotSums [hotKeys]float64
}

type caller struct {
	*table
	ctx    context.Context
	client *clientv3.Client
	rng    *rand.Rand
	own    []int
	owner  string
	lease  clientv3.LeaseID
}

func (c *caller) put(key int) clientv3.Op {
	return clientv3.OpPut(c.keys[key], c.owner, clientv3.WithLease(c.lease))
}

func (c *caller) is(key int, value string) clientv3.Cmp {
	return clientv3.Compare(clientv3.Value(c.keys[key]), "=", value)
}

func (c *caller) take(key int) (bool, error) {
	done, err := c.client.Txn(c.ctx).If(c.is(key, "del:")).Else(c.put(key)).Commit()
	return err == nil && !done.Succeeded, err
}

func (c *caller) claim(key int) (bool, error) {
	isFree := clientv3.Compare(clientv3.CreateRevision(c.keys[key]), "=", 0)
	again := clientv3.OpTxn([]clientv3.Cmp{c.is(key, c.owner)}, []clientv3.Op{c.put(key)}, nil)
	_, err := c.client.Txn(c.ctx).If(isFree).Then(c.put(key)).Else(again).Commit()
	return true, err
}

func (c *caller) ifOwn(key int, op clientv3.Op) (bool, error) {
	_, err := c.client.Txn(c.ctx).If(c.is(key, c.owner)).Then(op).Commit()
	return true, err
}

func (c *caller) keepAlive(int) (bool, error) {
	_, err := c.client.KeepAliveOnce(c.ctx, c.lease)
	return true, err
}

func (c *caller) read(key int) (bool, error) {
	got, err := c.client.Get(c.ctx, c.keys[key])
	return err == nil && len(got.Kvs) == 1 && string(got.Kvs[0].Value) == c.owner, err
}

func (c *caller) mixed(key int, replicated bool) (bool, error) {
	switch dice := c.rng.Intn(1000); {
	case dice < 700 && c.held[key] && replicated:
		return c.ifOwn(key, c.put(key))
	case dice < 700 && c.held[key]:
		return c.keepAlive(key)
	case dice < 900 || !c.held[key]:
		c.held[key] = true
		return c.take(key)
	case dice < 925:
		return c.claim((key + 1) % keyCount)
	case dice < 950:
		return c.claim(key)
	}
	c.held[key] = false
	return c.ifOwn(key, clientv3.OpDelete(c.keys[key]))
}

func (c *caller) contend(int) (bool, error) {
	key := sort.SearchFloat64s(c.hotSums[:], c.rng.Float64()*c.hotSums[hotKeys-1])
	switch c.rng.Intn(4) {
	case 0:
		return c.claim(key)
	case 1:
		return c.ifOwn(key, clientv3.OpDelete(c.keys[key]))
	}
	return c.take(key)
}

var workloads = map[string]func(*caller, int) (bool, error){
	"take":      (*caller).take,
	"owner":     (*caller).read,
	"contend":   (*caller).contend,
	"renew_all": (*caller).keepAlive,
	"mixed":     func(c *caller, key int) (bool, error) { return c.mixed(key, false) },
	"mixed_txn": func(c *caller, key int) (bool, error) { return c.mixed(key, true) },
}

// prepare takes the caller's share of the keys.
func (c *caller) prepare() {
	c.owner = fmt.Sprintf("host:%016x%016x", c.rng.Uint64(), c.rng.Uint64())
	granted, err := c.client.Grant(c.ctx, loadTTLS)
	fail(err)
	c.lease = granted.ID
	var puts []clientv3.Op
	for idx, key := range c.own {
		c.held[key] = true
		if puts = append(puts, c.put(key)); len(puts) == txnOps || idx == len(c.own)-1 {
			_, err = c.client.Txn(c.ctx).Then(puts...).Commit()
			fail(err)
			puts = nil
		}
	}
}

func makeCallers(ctx context.Context, count int) []*caller {
	rng, shared, sum := rand.New(rand.NewSource(nowNs())), &table{}, 0.0
	for key := range shared.hotSums {
		sum += math.Pow(float64(key+1), -0.99)
		shared.hotSums[key] = sum
	}
	callers := make([]*caller, count)
	for idx := range callers {
		callers[idx] = &caller{table: shared, ctx: ctx, rng: rand.New(rand.NewSource(rng.Int63()))}
	}
	for key := range shared.keys {
		shared.keys[key] = fmt.Sprintf("sbx-%016x%016x%04x", rng.Uint64(), rng.Uint64(), key)
		callers[key%count].own = append(callers[key%count].own, key)
	}
	return callers
}

func atOnce(callers []*caller, work func(*caller)) {
	var group sync.WaitGroup
	for _, c := range callers {
		group.Go(func() {
			work(c)
		})
	}
	group.Wait()
}

func playLoad(workload, connections, seconds string, urls []string) {
	count, _ := strconv.Atoi(connections)
	length, _ := time.ParseDuration(seconds + "s")
	ask := workloads[workload]
	if ask == nil || count < 1 || count > keyCount || length <= 0 {
		fail(errors.New("unknown workload, or 1..10000 connections, 1 s or more"))
	}
	time.AfterFunc(length+2*giveUpAfter, func() { fail(errors.New("etcd does not answer")) })
	callers := makeCallers(context.Background(), count)
	for idx, c := range callers {
		node, err := dialEtcd(urls[idx%len(urls)])
		fail(err)
		c.client = node.(*etcdNode).client
	}
	atOnce(callers, (*caller).prepare)
	var t *tally
	var start time.Time
	play := func(length time.Duration) {
		t, start = &tally{}, time.Now()
		atOnce(callers, func(c *caller) {
			for sent := time.Now(); sent.Sub(start) < length; sent = time.Now() {
				expected, err := ask(c, c.own[c.rng.Intn(len(c.own))])
				t.add(time.Since(sent), expected, err)
			}
		})
	}
	play(settleTime)
	fmt.Println()
	play(length)
	fail(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"ops": t.ops, "per_s": float64(t.ops) / time.Since(start).Seconds(),
		"p50_ms": t.msAt(500), "p99_ms": t.msAt(990), "max_ms": t.longest.Seconds() * 1000,
		"errors": t.errors, "unexpected": t.unexpected,
	}))
	// Else the keys would expire while something else is measured.
	atOnce(callers, func(c *caller) {
		_, err := c.client.Revoke(c.ctx, c.lease)
		fail(err)
	})
}
