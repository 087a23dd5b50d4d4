//go:build newer

// What only the releases of newer.mod have.
package main

import (
	"context"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
)

func init() {
	redsyncVerbs["extend_or_acquire"] = func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(mutex(o, redsync.WithSetNXOnExtend()).ExtendContext(ctx))
	}
	redislockVerbs["acquire_two"] = func(ctx context.Context, o order) (bool, error) {
		_, err := redislock.ObtainMulti(ctx, client, []string{o.key, o.value}, o.ttl, nil)
		return unlessRefused(err)
	}
}
