// Tests of when an owner is used again.

package tenure_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"tenure.invalid/tenure"
)

func claim(t *testing.T, c *tenure.Client, key string) *tenure.Grant {
	t.Helper()
	g, err := c.Claim(within(t, hangLimit), key, tenure.Options{TTL: time.Hour})
	must(t, err)
	return g
}

func TestLocksInARowHaveOneOwner(t *testing.T) {
	t.Parallel()
	onBothPaths(t, func(t *testing.T, c *tenure.Client, key string) {
		claim(t, c, key+"/held")
		owners := map[string]bool{}
		unlock := func(l *tenure.Lock, err error) {
			must(t, err)
			owners[tenure.OwnerOf(tenure.GrantOf(l))] = true
			must(t, l.Unlock())
		}
		for i := range 5 {
			unlock(c.Lock(background, key, none))
			unlock(c.TryLock(background, fmt.Sprint(key, i), none))
			unlock(c.Lock(background, key, tenure.Options{Limit: 2}))
			unlock(claim(t, c, key).Teardown(background))
			_, err := c.TryLock(background, key+"/held", none)
			wantError(t, err, tenure.ErrRefused)
		}
		if len(owners) != 1 {
			t.Errorf("%d owners", len(owners))
		}
	})
}

func TestGoroutinesNeedAnOwnerEach(t *testing.T) {
	c, key := begin(t)
	const goroutines = 8
	var isInUse sync.Map // by owner
	var group sync.WaitGroup
	for i := range goroutines {
		group.Go(func() {
			key := fmt.Sprint(key, i%3)
			for range 20 {
				l, err := c.Lock(background, key, tenure.Options{TTL: time.Hour})
				if err != nil {
					t.Error(err)
					return
				}
				owner := tenure.OwnerOf(tenure.GrantOf(l))
				if was, _ := isInUse.Swap(owner, true); was == true {
					t.Errorf("two locks have the owner %s", owner)
				}
				time.Sleep(time.Millisecond)
				isInUse.Store(owner, false)
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	count := 0
	isInUse.Range(func(any, any) bool { count++; return true })
	if count > goroutines {
		t.Errorf("%d owners", count)
	}
}

func TestReleasedGrantLeavesItsOwnersNextLeaseAlone(t *testing.T) {
	c, key := begin(t)
	old := claim(t, c, key)
	must(t, old.Release(background))
	next := claim(t, c, key)
	if tenure.OwnerOf(next) != tenure.OwnerOf(old) {
		t.Fatal("the owner was not used again")
	}
	must(t, old.Release(background))
	wantError(t, old.Renew(background), tenure.ErrLost)
	wantError(t, old.Keep().Unlock(), tenure.ErrLost)
	_, err := old.Teardown(background)
	wantError(t, err, tenure.ErrLost)
	_, err = c.Claim(background, key, none)
	wantError(t, err, tenure.ErrRefused)
	must(t, next.Release(background))
}

func TestReleaseAfterATeardownDoesNotFreeTheMarkersOwner(t *testing.T) {
	c, key := begin(t)
	g := claim(t, c, key)
	marker, err := g.Teardown(background)
	must(t, err)
	must(t, g.Release(background))
	_, err = c.Teardown(background, key, none)
	wantError(t, err, tenure.ErrRefused)
	must(t, marker.Unlock())
}

func TestGraceOfASemaphoreIgnoresTheOwnersLastLease(t *testing.T) {
	c, key := begin(t)
	o := tenure.Options{Limit: 2, Grace: 300 * time.Millisecond}
	time.Sleep(2 * o.Grace) // A grace also counts from the node's bootstrap.
	for range 2 {
		g, err := c.Claim(background, key, o)
		must(t, err)
		must(t, g.Release(background))
	}
}

func TestOwnerInDoubtIsNotUsedAgain(t *testing.T) {
	t.Parallel()
	// unanswered makes a call whose caller leaves while the relay holds the request.
	unanswered := func(t *testing.T, r *relay, call func(context.Context) error) {
		r.frozen.Store(1 << 30)
		wantError(t, call(within(t, 200*time.Millisecond)), context.DeadlineExceeded)
		r.frozen.Store(0)
	}
	// Each case gets a grant of the client's only owner.
	for name, spoil := range map[string]func(*testing.T, *relay, *tenure.Client, *tenure.Grant){
		"claim": func(t *testing.T, r *relay, c *tenure.Client, g *tenure.Grant) {
			must(t, g.Release(background))
			unanswered(t, r, func(ctx context.Context) error { _, err := c.Claim(ctx, t.Name(), none); return err })
		},
		"repeated claim": func(t *testing.T, r *relay, c *tenure.Client, g *tenure.Grant) {
			must(t, g.Release(background))
			r.frozen.Store(r.accepted.Load()) // The client repeats it on a new connection.
			must(t, claim(t, c, t.Name()).Release(background))
		},
		"wait": func(t *testing.T, _ *relay, c *tenure.Client, g *tenure.Grant) {
			other := claim(t, c, t.Name()+"/held")
			must(t, g.Release(background))
			_, err := c.Lock(within(t, 200*time.Millisecond), t.Name()+"/held", none)
			wantError(t, err, context.DeadlineExceeded)
			must(t, other.Renew(background))
		},
		"renewal": func(t *testing.T, r *relay, _ *tenure.Client, g *tenure.Grant) {
			unanswered(t, r, g.Renew)
			must(t, g.Release(background))
		},
		"renewal before a teardown": func(t *testing.T, r *relay, _ *tenure.Client, g *tenure.Grant) {
			unanswered(t, r, g.Renew)
			marker, err := g.Teardown(background)
			must(t, err)
			must(t, marker.Unlock())
		},
		"release": func(t *testing.T, r *relay, _ *tenure.Client, g *tenure.Grant) {
			unanswered(t, r, g.Release)
			must(t, g.Release(background))
		},
		"loss": func(t *testing.T, _ *relay, _ *tenure.Client, g *tenure.Grant) {
			shared.run(t, "take", t.Name(), "--owner", "thief", "--ttl", "10ms")
			wantError(t, g.Release(background), tenure.ErrLost)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRelay(t, 0)
			c := r.client(t)
			g := claim(t, c, t.Name())
			spoil(t, r, c, g)
			for i := range 2 {
				if tenure.OwnerOf(claim(t, c, fmt.Sprint(t.Name(), i))) == tenure.OwnerOf(g) {
					t.Error("the owner was used again")
				}
			}
		})
	}
}
