//go:build newer

// What only the releases of newer.mod have.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

// rueidisVerbs has a locker for each TTL. A locker extends its locks itself.
func rueidisVerbs(tryNextAfter time.Duration) verbs {
	lockers, releases := map[time.Duration]rueidislock.Locker{}, map[string]func(){}
	acquire := func(_ context.Context, o order) (bool, error) {
		if lockers[o.ttl] == nil {
			options := client.Options()
			server := rueidis.ClientOption{InitAddress: []string{options.Addr}, DisableCache: true,
				Password: options.Password, SelectDB: options.DB}
			if sentinels != nil {
				server.InitAddress = sentinels
				server.Sentinel.MasterSet, server.Sentinel.Password = "mymaster", options.Password
			}
			locker, err := rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: server,
				KeyMajority: 1, KeyValidity: o.ttl, TryNextAfter: tryNextAfter})
			if err != nil {
				return false, err
			}
			lockers[o.ttl] = locker
		}
		_, release, err := lockers[o.ttl].TryWithContext(context.Background(), o.key)
		if err == nil {
			releases[o.key+o.value] = release
		} else if errors.Is(err, rueidislock.ErrNotLocked) {
			return false, nil
		}
		return true, err
	}
	return verbs{"acquire": acquire, "release": func(_ context.Context, o order) (bool, error) {
		releases[o.key+o.value]()
		return true, nil
	}}
}

func init() {
	libraries["rueidislock"] = rueidisVerbs(time.Second)
	libraries["rueidislock with defaults"] = rueidisVerbs(0)
	redsyncVerbs["extend_or_acquire"] = func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(mutex(o, redsync.WithSetNXOnExtend()).ExtendContext(ctx))
	}
	redislockVerbs["acquire_two"] = func(ctx context.Context, o order) (bool, error) {
		_, err := redislock.ObtainMulti(ctx, client, []string{o.key, o.value}, o.ttl, nil)
		return unlessRefused(err)
	}
}
