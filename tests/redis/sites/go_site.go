// A Go application with three session stores and two locks. settings.go is the code block of the manual.
// Usage: site PORT
package main

import (
	"encoding/json"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/bsm/redislock"
	"github.com/gin-contrib/sessions"
	ginredis "github.com/gin-contrib/sessions/redis"
	"github.com/gin-gonic/gin"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/adaptor"
	"github.com/gofiber/fiber/v3/middleware/session"
	fiberredis "github.com/gofiber/storage/redis/v3"
	"github.com/redis/go-redis/v9"
	"golang.org/x/sys/unix"
)

const (
	lockTTL = 2 * time.Second
	hold    = 200 * time.Millisecond
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func scsSite() http.Handler {
	manager := scs.New()
	manager.Store = redisstore.New(pool)
	return manager.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user := r.FormValue("user"); user != "" {
			manager.Put(r.Context(), "user", user)
		}
		json.NewEncoder(w).Encode(map[string]any{"user": manager.Get(r.Context(), "user")})
	}))
}

func ginSite() http.Handler {
	store, app := must(ginredis.NewStoreWithPool(pool, []byte("test"))), gin.New()
	app.Use(requireStore("id", store), sessions.Sessions("id", store))
	app.GET("/gin", func(c *gin.Context) {
		current := sessions.Default(c)
		if user := c.Query("user"); user != "" {
			current.Set("user", user)
		}
		if err := current.Save(); err != nil {
			c.AbortWithError(http.StatusInternalServerError, err)
			return
		}
		c.JSON(http.StatusOK, gin.H{"user": current.Get("user")})
	})
	return app
}

func fiberSite() http.Handler {
	app := fiber.New()
	app.Use(session.New(session.Config{Storage: fiberredis.New(fiberredis.Config{URL: os.Getenv("REDIS_URL")})}))
	app.Get("/fiber", func(c fiber.Ctx) error {
		current := session.FromContext(c)
		if user := c.Query("user"); user != "" {
			current.Set("user", user)
		}
		return c.JSON(fiber.Map{"user": current.Get("user")})
	})
	return adaptor.FiberApp(app)
}

// Unlike the monotonic reading of time.Now, it is the same in all processes.
func monotonic() float64 {
	var now unix.Timespec
	return float64(must(&now, unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)).Nano()) / 1e9
}

// Returns from when until when it held the lock, or null. `acquire` returns no function if the lock is taken.
func holding(acquire func(*http.Request) (release func() error, err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		// one percent for clock drift, as in redsync
		validUntil := monotonic() + 0.99*lockTTL.Seconds()
		var held []float64
		release, err := acquire(r)
		if err == nil && release != nil {
			acquired := monotonic()
			time.Sleep(hold)
			held = []float64{acquired, min(monotonic(), validUntil)}
			err = release()
		}
		if err != nil {
			log.Print(err)
			w.WriteHeader(http.StatusInternalServerError)
		}
		json.NewEncoder(w).Encode(held)
	}
}

func main() {
	client := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	locks := redsync.New(goredis.NewPool(client))
	http.Handle("/scs", scsSite())
	http.Handle("/gin", ginSite())
	http.Handle("/fiber", fiberSite())
	http.Handle("/redsync", holding(func(*http.Request) (func() error, error) {
		mutex := locks.NewMutex("redsync", redsync.WithExpiry(lockTTL))
		err := mutex.TryLock()
		if errors.As(err, new(*redsync.ErrTaken)) {
			return nil, nil
		}
		return func() error {
			_, err := mutex.Unlock()
			return err
		}, err
	}))
	http.Handle("/redislock", holding(func(r *http.Request) (func() error, error) {
		lock, err := redislock.Obtain(r.Context(), client, "redislock", lockTTL, nil)
		if errors.Is(err, redislock.ErrNotObtained) {
			return nil, nil
		}
		return func() error { return lock.Release(r.Context()) }, err
	}))
	listener := must(net.Listen("tcp", "127.0.0.1:"+os.Args[1]))
	log.Print("Started on ", listener.Addr())
	log.Fatal(http.Serve(listener, nil))
}
