package console

import (
	"fmt"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	checkd "saru/internal/checkd/api"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
)

// No daemon runs, so a request that passes the guards gets 502.
func TestForeignHostOriginOrTokenIsRefused(t *testing.T) {
	none := control.NewClient(t.TempDir() + "/none")
	h := (&Console{Saru: api.Client{LocalDaemon: none}, Syncd: none, Checkd: none}).handler("secret")
	for _, c := range []struct {
		host, origin, token string
		page, get, post     int
	}{
		{"127.0.0.1:9644", "http://127.0.0.1:9644", "secret", 200, 502, 502},
		{"[::1]:1", "http://[::1]:1", "secret", 200, 502, 502},
		{"localhost:1", "", "secret", 200, 502, 403},
		{"localhost:1", "http://localhost:1", "", 200, 401, 401},
		{"localhost:1", "http://localhost:1", "secre", 200, 401, 401},
		{"localhost:1", "http://localhost:2", "secret", 403, 403, 403},
		{"localhost:1", "null", "secret", 403, 403, 403},
		{"localhost.example:1", "http://localhost.example:1", "secret", 403, 403, 403},
	} {
		for route, want := range map[string]int{
			"GET /": c.page, "POST /api/command": c.post,
			"GET /api/cluster": c.get, "GET /api/events": c.get, "GET /api/changes": c.get, "GET /api/mirror": c.get, "GET /api/connections": c.get, "GET /api/services": c.get,
		} {
			method, path, _ := strings.Cut(route, " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://"+c.host+path, strings.NewReader(`{"command":"freeze"}`))
			r.Header.Set("Origin", c.origin)
			r.Header.Set("Authorization", "Bearer "+c.token)
			if h.ServeHTTP(w, r); w.Code != want || w.Header().Get("Content-Security-Policy") != contentSecurityPolicy {
				t.Errorf("%s with %+v: %d, %v", route, c, w.Code, w.Header())
			}
		}
	}
}

func TestListensOnLoopbackOnly(t *testing.T) {
	for typed, want := range map[string]string{
		"80": "127.0.0.1:80", ":0": "127.0.0.1:0", "[::1]:80": "[::1]:80", "localhost:80": "localhost:80",
		"0.0.0.0:80": "", "[::]:80": "", "10.9.0.2:80": "", "d1:80": "", "10.9.0.2": "",
	} {
		if got, err := parseListenAddress(typed); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", typed, got, err)
		}
	}
}

func TestServiceRowsAreFilteredWithFailuresFirst(t *testing.T) {
	server := func(port uint16, state string) checkd.Server {
		return checkd.Server{Address: netip.AddrPortFrom(netip.MustParseAddr("10.9.0.21"), port), State: state}
	}
	for find, want := range map[string]string{"": "mail 4 3 web 1 +1", "WEB": "web 1 2 +0", "down": "mail 4 +0", "21:2": "web 2 +0", "x": "+0"} {
		shown, omitted := selectServiceRows([]checkd.Service{
			{Name: "web", Up: true, Servers: []checkd.Server{server(1, checkd.ServerUp), server(2, checkd.ServerUp)}},
			{Name: "mail", Up: true, Servers: []checkd.Server{server(3, checkd.ServerUp), server(4, checkd.ServerDown)}},
		}, find, 3)
		got := ""
		for _, s := range shown {
			got += s.Name + " "
			for _, r := range s.Servers {
				got += fmt.Sprint(r.Address.Port(), " ")
			}
		}
		if got += fmt.Sprint("+", omitted); got != want {
			t.Errorf("%q: %s, want %s", find, got, want)
		}
	}
}

// Healthy servers of one large service must not crowd out the failed ones of the next.
func TestServiceRowsShowFailuresOfAllServices(t *testing.T) {
	const services, each = 37, 1000
	for _, failed := range []int{0, 1, 5, 6, each} {
		all := make([]checkd.Service, services)
		for i := range all {
			all[i] = checkd.Service{Up: true, Servers: make([]checkd.Server, each)}
			for j := range failed {
				all[i].Servers[each-1-j].State = checkd.ServerDown
			}
		}
		shown, omitted := selectServiceRows(all, "", maxServersShown)
		rows, down := 0, 0
		for _, s := range shown {
			for _, r := range s.Servers {
				if rows++; r.State == checkd.ServerDown {
					down++
				}
			}
		}
		if rows != maxServersShown || rows+omitted != services*each || down != min(maxServersShown, services*failed) {
			t.Errorf("%d failed in each service: %d rows, %d down, %d omitted", failed, rows, down, omitted)
		}
	}
}
