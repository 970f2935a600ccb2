// The driver of the Go consumers. judge.py describes the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"net/url"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	redigo "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
)

type operations map[string]func(argument string) string

// Maps a name to the module whose version it reports, and to a function that returns the operations for a URL.
var consumers = map[string]struct {
	module string
	create func(url string) operations
}{
	"redistore":             {"boj/redistore", gorillaSessions},
	"macaron-session":       {"go-macaron/session", macaronSessions},
	"scs":                   {"alexedwards/scs/v2", scsSessions},
	"gin-sessions":          {"gin-contrib/sessions", ginSessions},
	"fiber-session":         {"gofiber/fiber/v3", fiberSessions},
	"redsync":               {"go-redsync/redsync/v4", redsyncOnGoRedis},
	"redsync-redigo":        {"go-redsync/redsync/v4", redsyncOnRedigo},
	"redislock":             {"bsm/redislock", bsmLock},
	"rueidislock":           {"redis/rueidis", rueidisLocker},
	"redis-rate":            {"go-redis/redis_rate/v10", redisRate},
	"ulule-limiter":         {"ulule/limiter/v3", ululeLimiter},
	"go-redis-watch-lock":   {"redis/go-redis/v9", goRedisLock},
	"redigo-script-lock":    {"gomodule/redigo", redigoLock},
	"rueidis-script-lock":   {"redis/rueidis", rueidisLock},
	"rueidis-cache":         {"redis/rueidis", rueidisCache},
	"rueidis-static-ttl":    {"redis/rueidis", rueidisStaticTTL},
	"rueidisaside":          {"redis/rueidis/rueidisaside", rueidisAside},
	"valkey-go-script-lock": {"valkey-io/valkey-go", valkeyLock},
	"valkey-go-cache":       {"valkey-io/valkey-go", valkeyCache},
	"valkey-go-static-ttl":  {"valkey-io/valkey-go", valkeyStaticTTL},
}

var (
	ctx   = context.Background()
	limit = must(strconv.Atoi(os.Getenv("LIMIT")))
	ttl   = must(time.ParseDuration(os.Getenv("TTL") + "s"))
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func goRedis(url string) *redis.Client {
	return redis.NewClient(must(redis.ParseURL(url)))
}

func redigoPool(url string) *redigo.Pool {
	return &redigo.Pool{MaxIdle: 2, Dial: func() (redigo.Conn, error) { return redigo.DialURL(url) }}
}

// For the libraries that take no URL.
func split(redisURL string) (address, password, database string) {
	parsed := must(url.Parse(redisURL))
	password, _ = parsed.User.Password()
	if parsed.Port() == "" {
		parsed.Host += ":6379"
	}
	return parsed.Host, password, parsed.Path[1:]
}

func version(module string) string {
	build, _ := debug.ReadBuildInfo()
	index := slices.IndexFunc(build.Deps, func(one *debug.Module) bool { return one.Path == "github.com/"+module })
	return strings.TrimPrefix(build.Deps[index].Version, "v")
}

func main() {
	var current operations
	reply := func(name, operation, argument string) (line string) {
		defer func() {
			if err := recover(); err != nil {
				line = "error " + strings.Join(strings.Fields(fmt.Sprint(err)), " ")
			}
		}()
		if operation == "open" {
			current = consumers[name].create(argument)
			return "ok " + version(consumers[name].module)
		}
		if current[operation] == nil {
			return "unsupported"
		}
		return "ok " + current[operation](argument)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		fmt.Println(reply(words[0], words[1], words[2]))
	}
}
