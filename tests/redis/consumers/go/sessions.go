// The session stores, each behind its own middleware or manager.
package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/boj/redistore"
	ginsessions "github.com/gin-contrib/sessions"
	ginredis "github.com/gin-contrib/sessions/redis"
	"github.com/gin-gonic/gin"
	"github.com/go-macaron/session"
	_ "github.com/go-macaron/session/redis"
	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/extractors"
	fibersession "github.com/gofiber/fiber/v3/middleware/session"
	fiberredis "github.com/gofiber/storage/redis/v3"
	"github.com/gorilla/securecookie"
	"github.com/gorilla/sessions"
	"gopkg.in/macaron.v1"
)

var secret = []byte("test")

func text(value any) string {
	result, _ := value.(string)
	return result
}

func requestWith(cookie string) *http.Request {
	request := httptest.NewRequest("GET", "/", nil)
	if cookie != "" {
		request.AddCookie(&http.Cookie{Name: "id", Value: cookie})
	}
	return request
}

func signed(id string) string {
	return must(securecookie.EncodeMulti("id", id, securecookie.CodecsFromPairs(secret)...))
}

func gorillaSessions(url string) operations {
	store := must(redistore.NewRediStoreWithURL(2, url, secret))
	load := func(id string) *sessions.Session { return must(store.Get(requestWith(signed(id)), "id")) }
	save := func(current *sessions.Session) string {
		check(store.Save(requestWith(""), httptest.NewRecorder(), current))
		return current.ID
	}
	return operations{
		"create": func(user string) string {
			current := must(store.Get(requestWith(""), "id"))
			current.Values["user"] = user
			return save(current)
		},
		"read":    func(id string) string { return text(load(id).Values["user"]) },
		"refresh": func(id string) string { return save(load(id)) },
		"destroy": func(id string) string {
			current := load(id)
			current.Options.MaxAge = -1
			return save(current)
		},
	}
}

func macaronSessions(url string) operations {
	address, password, database := split(url)
	manager := must(session.NewManager("redis", session.Options{
		ProviderConfig: fmt.Sprintf("addr=%s,password=%s,db=%s", address, password, database),
		CookieName:     "id",
		IDLength:       16,
		Maxlifetime:    int64(ttl.Seconds()),
	}))
	request := func(id string) (context *macaron.Context) {
		app := macaron.New()
		app.Get("/", func(routed *macaron.Context) { context = routed })
		app.ServeHTTP(httptest.NewRecorder(), requestWith(id))
		return context
	}
	save := func(current session.RawStore) string {
		check(current.Release())
		return current.ID()
	}
	return operations{
		"create": func(user string) string {
			current := must(manager.Start(request("")))
			check(current.Set("user", user))
			return save(current)
		},
		"read":    func(id string) string { return text(must(manager.Start(request(id))).Get("user")) },
		"refresh": func(id string) string { return save(must(manager.Start(request(id)))) },
		// Not saved again, so the value and the TTL are those that RENAME moved.
		"rotate": func(id string) string { return must(manager.RegenerateId(request(id))).ID() },
		"destroy": func(id string) string {
			check(manager.Destory(request(id)))
			return ""
		},
	}
}

func scsSessions(url string) operations {
	manager := scs.New()
	manager.Store = redisstore.New(redigoPool(url))
	load := func(id string) context.Context { return must(manager.Load(ctx, id)) }
	save := func(current context.Context) string {
		id, _, err := manager.Commit(current)
		return must(id, err)
	}
	return operations{
		"create": func(user string) string {
			current := load("")
			manager.Put(current, "user", user)
			return save(current)
		},
		"read":    func(id string) string { return manager.GetString(load(id), "user") },
		"refresh": func(id string) string { return save(load(id)) },
		"rotate": func(id string) string {
			current := load(id)
			check(manager.RenewToken(current))
			return save(current)
		},
		"destroy": func(id string) string { return must("", manager.Destroy(load(id))) },
	}
}

func ginSessions(url string) operations {
	gin.SetMode(gin.ReleaseMode)
	address, password, database := split(url)
	store := must(ginredis.NewStoreWithDB(2, "tcp", address, "", password, database, secret))
	serve := func(cookie string, handle func(ginsessions.Session) string) (result string) {
		app := gin.New()
		app.GET("/", ginsessions.Sessions("id", store), func(c *gin.Context) { result = handle(ginsessions.Default(c)) })
		app.ServeHTTP(httptest.NewRecorder(), requestWith(cookie))
		return result
	}
	save := func(current ginsessions.Session, key, value string) string {
		current.Set(key, value)
		check(current.Save())
		return current.ID()
	}
	return operations{
		"create": func(user string) string {
			return serve("", func(current ginsessions.Session) string { return save(current, "user", user) })
		},
		"read": func(id string) string {
			return serve(signed(id), func(current ginsessions.Session) string { return text(current.Get("user")) })
		},
		"refresh": func(id string) string {
			return serve(signed(id), func(current ginsessions.Session) string { return save(current, "seen", "again") })
		},
		"destroy": func(id string) string {
			return serve(signed(id), func(current ginsessions.Session) string {
				current.Options(ginsessions.Options{MaxAge: -1})
				return must("", current.Save())
			})
		},
	}
}

func fiberSessions(url string) operations {
	middleware := fibersession.New(fibersession.Config{
		Storage:   fiberredis.New(fiberredis.Config{URL: url}),
		Extractor: extractors.FromCookie("id"),
	})
	serve := func(id string, handle func(*fibersession.Middleware) (string, error)) string {
		app := fiber.New()
		app.Get("/", middleware, func(c fiber.Ctx) error {
			result, err := handle(fibersession.FromContext(c))
			if err != nil {
				return err
			}
			return c.SendString(result)
		})
		response := must(app.Test(requestWith(id), fiber.TestConfig{}))
		body := string(must(io.ReadAll(response.Body)))
		if response.StatusCode != http.StatusOK {
			panic(body)
		}
		return body
	}
	// The middleware saves the session after each request.
	read := func(id string) string {
		return serve(id, func(current *fibersession.Middleware) (string, error) { return text(current.Get("user")), nil })
	}
	return operations{
		"create": func(user string) string {
			return serve("", func(current *fibersession.Middleware) (string, error) {
				current.Set("user", user)
				return current.ID(), nil
			})
		},
		"read":    read,
		"refresh": read,
		"rotate": func(id string) string {
			return serve(id, func(current *fibersession.Middleware) (string, error) {
				err := current.Regenerate()
				return current.ID(), err
			})
		},
		"destroy": func(id string) string {
			return serve(id, func(current *fibersession.Middleware) (string, error) { return "", current.Destroy() })
		},
	}
}
