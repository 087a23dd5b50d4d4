// Locks with a Go library, as ../lock_clients.py tells it to: `locks LIBRARY URL`.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

type order struct {
	verb, key, value string
	ttl              time.Duration
}

// A verb returns whether it succeeded; an error is whatever the library does not call a refusal.
type verbs map[string]func(context.Context, order) (bool, error)

var (
	client    *redis.Client
	sentinels []string
	libraries = map[string]verbs{"redsync": redsyncVerbs, "redislock": redislockVerbs}
	obtained  = map[string]*redislock.Lock{}
)

func mutex(o order, more ...redsync.Option) *redsync.Mutex {
	return redsync.New(goredis.NewPool(client)).NewMutex(o.key, append(more,
		redsync.WithExpiry(o.ttl), redsync.WithTries(1), redsync.WithValue(o.value),
		redsync.WithTimeoutFactor(0.5),
		redsync.WithGenValueFunc(func() (string, error) { return o.value, nil }))...)
}

func unlessTaken(done bool, err error) (bool, error) {
	var taken *redsync.ErrTaken
	// Older releases have no ErrLockAlreadyExpired.
	if errors.As(err, &taken) || err != nil && strings.Contains(err.Error(), "already expired") {
		return false, nil
	}
	return done, err
}

var redsyncVerbs = verbs{
	"acquire": func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(true, mutex(o).LockContext(ctx))
	},
	"extend": func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(mutex(o).ExtendContext(ctx))
	},
	"owned": func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(mutex(o).ValidContext(ctx))
	},
	"release": func(ctx context.Context, o order) (bool, error) {
		return unlessTaken(mutex(o).UnlockContext(ctx))
	},
}

func unlessRefused(err error) (bool, error) {
	if errors.Is(err, redislock.ErrNotObtained) || errors.Is(err, redislock.ErrLockNotHeld) {
		return false, nil
	}
	return true, err
}

func obtain(ctx context.Context, o order, metadata string) (bool, error) {
	options := &redislock.Options{Token: o.value, Metadata: metadata}
	lock, err := redislock.Obtain(ctx, client, o.key, o.ttl, options)
	if err == nil {
		obtained[o.key+o.value] = lock
	}
	return unlessRefused(err)
}

var redislockVerbs = verbs{
	"acquire": func(ctx context.Context, o order) (bool, error) {
		return obtain(ctx, o, "")
	},
	"acquire_with_metadata": func(ctx context.Context, o order) (bool, error) {
		return obtain(ctx, o, "metadata")
	},
	"extend": func(ctx context.Context, o order) (bool, error) {
		return unlessRefused(obtained[o.key+o.value].Refresh(ctx, o.ttl, nil))
	},
	"owned": func(ctx context.Context, o order) (bool, error) {
		left, err := obtained[o.key+o.value].TTL(ctx)
		return left > 0, err
	},
	"release": func(ctx context.Context, o order) (bool, error) {
		return unlessRefused(obtained[o.key+o.value].Release(ctx))
	},
}

func run(library verbs, o order) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
	defer cancel()
	switch o.verb {
	case "token":
		token, err := client.Do(ctx, "TENURE.TOKEN", o.key, o.value).Uint64()
		if err == redis.Nil {
			return false, nil
		}
		return token, err
	case "delete_two":
		return true, client.Del(ctx, o.key, o.value).Err()
	case "hash_script":
		script := redis.NewScript("redis.call('hlen', KEYS[1])")
		return true, script.Run(ctx, client, []string{o.key}).Err()
	}
	return library[o.verb](ctx, o)
}

func main() {
	options, err := redis.ParseURL(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	client = redis.NewClient(options)
	if ports := os.Getenv("SENTINELS"); ports != "" {
		sentinels = strings.Split("127.0.0.1:"+strings.ReplaceAll(ports, ",", ",127.0.0.1:"), ",")
		failover := redis.FailoverOptions{MasterName: "any-name", SentinelAddrs: sentinels,
			Password: options.Password, DB: options.DB}
		// One library gives the sentinels the password, and the other gives them none.
		if os.Args[1] == "redsync" {
			failover.SentinelPassword = options.Password
		}
		client = redis.NewFailoverClient(&failover)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var o order
		if _, err := fmt.Sscan(lines.Text(), &o.verb, &o.key, &o.value, &o.ttl); err != nil {
			log.Fatal(err)
		}
		o.ttl *= time.Millisecond
		if result, err := run(libraries[os.Args[1]], o); err != nil {
			fmt.Println("error", strings.Join(strings.Fields(err.Error()), " "))
		} else {
			fmt.Println(result)
		}
	}
}
