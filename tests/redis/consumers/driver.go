// The Go consumers. judge.py describes the protocol.
package main

import (
	"bufio"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"github.com/boj/redistore"
	"github.com/go-macaron/session"
	_ "github.com/go-macaron/session/redis"
	"github.com/gorilla/securecookie"
	"github.com/gorilla/sessions"
	"gopkg.in/macaron.v1"
)

type operations map[string]func(argument string) string

type server struct{ address, password, database string }

// Maps a name to its Debian package, and to a function that returns the operations for a server.
var consumers = map[string]struct {
	library string
	create  func(server) operations
}{
	"redistore":       {"golang-github-boj-redistore-dev", gorillaSessions},
	"macaron-session": {"golang-github-go-macaron-session-dev", macaronSessions},
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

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

func gorillaSessions(to server) operations {
	store := must(redistore.NewRediStoreWithDB(2, "tcp", to.address, to.password, to.database, []byte("test")))
	load := func(id string) *sessions.Session {
		return must(store.Get(requestWith(must(securecookie.EncodeMulti("id", id, store.Codecs...))), "id"))
	}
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

func macaronSessions(to server) operations {
	manager := must(session.NewManager("redis", session.Options{
		ProviderConfig: fmt.Sprintf("addr=%s,password=%s,db=%s", to.address, to.password, to.database),
		CookieName:     "id",
		IDLength:       16,
		Maxlifetime:    must(strconv.ParseInt(os.Getenv("TTL"), 10, 64)),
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

func main() {
	var current operations
	reply := func(name, operation, argument string) (line string) {
		defer func() {
			if err := recover(); err != nil {
				line = "error " + strings.Join(strings.Fields(fmt.Sprint(err)), " ")
			}
		}()
		if operation == "open" {
			parsed := must(url.Parse(argument))
			password, _ := parsed.User.Password()
			if parsed.Port() == "" {
				parsed.Host += ":6379"
			}
			current = consumers[name].create(server{parsed.Host, password, parsed.Path[1:]})
			query := exec.Command("dpkg-query", "--show", "--showformat=${Version}", consumers[name].library)
			version, _, _ := strings.Cut(string(must(query.Output())), "-")
			return "ok " + version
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
