// The libraries for locks and rate limits.
package main

import (
	"context"
	"errors"
	"strconv"

	"github.com/bsm/redislock"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-redsync/redsync/v4/redis/redigo"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	"github.com/ulule/limiter/v3"
	limiterredis "github.com/ulule/limiter/v3/drivers/store/redis"
)

// The reply to `acquire`. Any error other than a taken lock fails the request.
func acquired(err error, isTaken bool) string {
	if !isTaken {
		check(err)
	}
	return strconv.FormatBool(!isTaken)
}

// The reply to `extend` and `release`.
func held(isHeld bool, err error) string {
	if !must(isHeld, err) {
		panic("the lock is not held")
	}
	return ""
}

func redsyncOnGoRedis(url string) operations {
	return redsyncLock(redsync.New(goredis.NewPool(goRedis(url))))
}

func redsyncOnRedigo(url string) operations {
	return redsyncLock(redsync.New(redigo.NewPool(redigoPool(url))))
}

func redsyncLock(locks *redsync.Redsync) operations {
	var mutex *redsync.Mutex
	return operations{
		"acquire": func(name string) string {
			mutex = locks.NewMutex(name, redsync.WithExpiry(ttl))
			err := mutex.TryLock()
			return acquired(err, errors.As(err, new(*redsync.ErrTaken)))
		},
		"extend":  func(string) string { return held(mutex.Extend()) },
		"release": func(string) string { return held(mutex.Unlock()) },
	}
}

func bsmLock(url string) operations {
	locks := redislock.New(goRedis(url))
	var lock *redislock.Lock
	return operations{
		"acquire": func(name string) string {
			var err error
			lock, err = locks.Obtain(ctx, name, ttl, nil)
			return acquired(err, errors.Is(err, redislock.ErrNotObtained))
		},
		"extend": func(string) string {
			check(lock.Refresh(ctx, ttl, nil))
			left, err := lock.TTL(ctx)
			return held(left > 0, err)
		},
		"release": func(string) string { return must("", lock.Release(ctx)) },
	}
}

func rueidisLocker(url string) operations {
	locks := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: rueidis.MustParseURL(url), KeyValidity: ttl}))
	var release context.CancelFunc
	return operations{
		"acquire": func(name string) string {
			var err error
			_, release, err = locks.TryWithContext(ctx, name)
			return acquired(err, errors.Is(err, rueidislock.ErrNotLocked))
		},
		"release": func(string) string {
			release()
			return ""
		},
	}
}

func redisRate(url string) operations {
	limits := redis_rate.NewLimiter(goRedis(url))
	return operations{"hit": func(name string) string {
		result := must(limits.Allow(ctx, name, redis_rate.Limit{Rate: limit, Burst: limit, Period: ttl}))
		return strconv.FormatBool(result.Allowed > 0)
	}}
}

func ululeLimiter(url string) operations {
	limits := limiter.New(must(limiterredis.NewStore(goRedis(url))), limiter.Rate{Period: ttl, Limit: int64(limit)})
	return operations{"hit": func(name string) string { return strconv.FormatBool(!must(limits.Get(ctx, name)).Reached) }}
}
