// The plain clients, with the lock recipes of the Redis documentation and with their client-side caches.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"

	redigo "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"
	"github.com/valkey-io/valkey-go"
)

// Releases the lock if ARGV[2] is 0, and extends it otherwise.
const expireIfOwner = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0"

var owner = rand.Text()

func recipe(acquire func(name string) string, expire func(name string, ms int64) (bool, error)) operations {
	return operations{
		"acquire": acquire,
		"extend":  func(name string) string { return held(expire(name, ttl.Milliseconds())) },
		"release": func(name string) string { return held(expire(name, 0)) },
	}
}

func goRedisLock(url string) operations {
	client := goRedis(url)
	return recipe(
		func(name string) string {
			return strconv.FormatBool(must(client.SetNX(ctx, name, owner, ttl).Result()))
		},
		func(name string, ms int64) (isHeld bool, err error) {
			err = client.Watch(ctx, func(tx *redis.Tx) error {
				if isHeld = must(tx.Get(ctx, name).Result()) == owner; isHeld {
					must(tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Do(ctx, "PEXPIRE", name, ms).Err() }))
				}
				return nil
			}, name)
			return isHeld, err
		})
}

func redigoLock(url string) operations {
	connection, script := must(redigo.DialURL(url)), redigo.NewScript(1, expireIfOwner)
	return recipe(
		func(name string) string {
			_, err := redigo.String(connection.Do("SET", name, owner, "NX", "PX", ttl.Milliseconds()))
			return acquired(err, errors.Is(err, redigo.ErrNil))
		},
		func(name string, ms int64) (bool, error) { return redigo.Bool(script.Do(connection, name, owner, ms)) })
}

func rueidisLock(url string) operations {
	client, script := must(rueidis.NewClient(rueidis.MustParseURL(url))), rueidis.NewLuaScript(expireIfOwner)
	return recipe(
		func(name string) string {
			err := client.Do(ctx, client.B().Set().Key(name).Value(owner).Nx().Px(ttl).Build()).Error()
			return acquired(err, rueidis.IsRedisNil(err))
		},
		func(name string, ms int64) (bool, error) {
			return script.Exec(ctx, client, []string{name}, []string{owner, strconv.FormatInt(ms, 10)}).AsBool()
		})
}

func valkeyLock(url string) operations {
	client, script := must(valkey.NewClient(valkey.MustParseURL(url))), valkey.NewLuaScript(expireIfOwner)
	return recipe(
		func(name string) string {
			err := client.Do(ctx, client.B().Set().Key(name).Value(owner).Nx().Px(ttl).Build()).Error()
			return acquired(err, valkey.IsValkeyNil(err))
		},
		func(name string, ms int64) (bool, error) {
			return script.Exec(ctx, client, []string{name}, []string{owner, strconv.FormatInt(ms, 10)}).AsBool()
		})
}

func rueidisCache(url string) operations {
	client := must(rueidis.NewClient(rueidis.MustParseURL(url)))
	return operations{
		"put": func(name string) string {
			return must("", client.Do(ctx, client.B().Set().Key(name).Value(name).Ex(ttl).Build()).Error())
		},
		"evict": func(name string) string { return must("", client.Do(ctx, client.B().Del().Key(name).Build()).Error()) },
		"get": func(name string) string {
			value, err := client.DoCache(ctx, client.B().Get().Key(name).Cache(), ttl).ToString()
			if !rueidis.IsRedisNil(err) {
				check(err)
			}
			return value
		},
	}
}

// ToStaticTTL reads without a transaction.
func rueidisStaticTTL(url string) operations {
	client, cache := must(rueidis.NewClient(rueidis.MustParseURL(url))), rueidisCache(url)
	cache["get"] = func(name string) string {
		value, err := client.DoCache(ctx, client.B().Get().Key(name).Cache().ToStaticTTL(), ttl).ToString()
		if !rueidis.IsRedisNil(err) {
			check(err)
		}
		return value
	}
	return cache
}

func rueidisAside(url string) operations {
	cache := must(rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: rueidis.MustParseURL(url)}))
	load := func(_ context.Context, name string) (string, error) { return name, nil }
	return operations{
		"put":   func(name string) string { return must(cache.Get(ctx, ttl, name, load)) },
		"evict": func(name string) string { return must("", cache.Del(ctx, name)) },
		"get": func(name string) string {
			value, err := cache.Get(ctx, ttl, name, nil)
			if !rueidis.IsRedisNil(err) {
				check(err)
			}
			return value
		},
	}
}

func valkeyStaticTTL(url string) operations {
	client, cache := must(valkey.NewClient(valkey.MustParseURL(url))), valkeyCache(url)
	cache["get"] = func(name string) string {
		value, err := client.DoCache(ctx, client.B().Get().Key(name).Cache().ToStaticTTL(), ttl).ToString()
		if !valkey.IsValkeyNil(err) {
			check(err)
		}
		return value
	}
	return cache
}

func valkeyCache(url string) operations {
	client := must(valkey.NewClient(valkey.MustParseURL(url)))
	return operations{
		"put": func(name string) string {
			return must("", client.Do(ctx, client.B().Set().Key(name).Value(name).Ex(ttl).Build()).Error())
		},
		"evict": func(name string) string { return must("", client.Do(ctx, client.B().Del().Key(name).Build()).Error()) },
		// This helper reads several keys, each in a transaction of its own.
		"get": func(name string) string {
			found := must(valkey.MGetCache(client, ctx, ttl, []string{name, "absent"}))[name]
			if found.IsNil() {
				return ""
			}
			return must(found.ToString())
		},
	}
}
