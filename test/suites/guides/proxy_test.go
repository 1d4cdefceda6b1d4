package guides

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"saru/test/lib/need"
)

// plainProxy is the operator's HAProxy before any guide. Its Server header has the director's name.
const plainProxy = `cat >/etc/haproxy/haproxy.cfg <<END
listen web
    mode http
    timeout connect 5s
    timeout client 1h
    timeout server 1h
    bind :80
    ` + nameDirectorInAnswers + `
    server r1 10.9.0.21:80
END`

const nameDirectorInAnswers = "http-after-response set-header Server %[hostname]"

// newProxyPair boots two directors with HAProxy in front of a web server. They need no IPVS, and so no emulator.
func newProxyPair(t *testing.T) *site {
	need.Long(t)
	need.Root(t)
	need.RealTime(t, "the clients' waits")
	need.Prepared(t, "layers-for-guides")
	need.Target(t, "test-guides")
	s := newSiteOnAnyKernel(t, keepalivedGuide)
	s.Add("client", "10.9.0.11")
	s.Add("d1", "10.9.0.2")
	s.Add("d2", "10.9.0.3")
	s.Add("r1", "10.9.0.21")
	s.Machine("r1").ServeName(":80")
	s.bootDirectors("bookworm-proxy", "d1", "d2")
	s.runOnPair(plainProxy + "\nsystemctl start haproxy")
	return s
}

func TestGuideForNewProxyPairFailsOverAndStays(t *testing.T) {
	s := newProxyPair(t)
	s.page = proxyGuide
	s.runSections("A new pair")
	s.awaitConnsTo(vip, "d1")
	s.mustRun("d2", "sed -i 's/bind :80/bind "+vip+":80/' /etc/haproxy/haproxy.cfg; systemctl restart haproxy")
	s.repeatUntil("d1", "saru health", "standby: d2")
	s.assertReloadsGoUnnoticed(s.newProxyClients("http", 1))

	s.runSections("At a failure")
	conns := s.awaitConnsTo(vip, "d2")
	s.mustRun("d1", "systemctl start haproxy")
	s.repeatUntil("d1", "saru health", "healthy: d2@10.9.0.3 has share 1; standby: d1")
	s.assertConnsAlive(conns)
	s.mustRun("d1", "saru move d1")
	s.awaitConnsTo(vip, "d1")
}

func TestGuideForActiveActiveProxiesKeepsEachClientsState(t *testing.T) {
	s := newProxyPair(t)
	s.mustRun("d1", "openssl req -x509 -newkey ed25519 -noenc -subj /CN=www -keyout - >site.pem")
	s.runOnPair("cp site.pem /etc/haproxy")
	s.page = proxyGuide
	s.runSections("An active/active pair")
	s.runOnPair("sed -i '/default_backend/i " + nameDirectorInAnswers + "' /etc/haproxy/haproxy.cfg; systemctl reload haproxy")
	s.repeatUntil("d1", "saru health", "healthy")

	// All of 32 clients fall to one director about once in two billion runs.
	clients := s.newProxyClients("https", 33)
	limited, others := clients[0], clients[1:]
	s.assertSessionsResume(others)
	s.assertReloadsGoUnnoticed(others)
	s.assertLimitIsExact(limited)

	// The division by address leaves probes to chance, so this must work without them.
	_, stopped := s.request(others[0])
	s.mustRun(stopped, "systemctl stop haproxy")
	s.Await("an answer from the other proxy", func() error {
		answer, err := others[0].Get(others[0].url)
		if err != nil {
			return err
		}
		return answer.Body.Close()
	})
}

// A proxyClient has an address and a TLS session of its own. It makes a new connection for each
// request, so that net/http hides no failure by a retry.
type proxyClient struct {
	http.Client
	addr, url string
}

func (s *site) newProxyClients(scheme string, n int) (all []*proxyClient) {
	for i := range n {
		c := &proxyClient{addr: fmt.Sprint("10.9.0.", 150+i), url: scheme + "://" + vip}
		s.mustRun("client", "ip address add "+c.addr+"/24 dev eth0")
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.addr)}}
		c.Timeout = 30 * time.Second
		c.Transport = &http.Transport{
			DisableKeepAlives: true,
			TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, ClientSessionCache: tls.NewLRUClientSessionCache(1)},
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return s.Machine("client").DialWith(ctx, &dialer, addr)
			},
		}
		all = append(all, c)
	}
	return all
}

// request returns an answer whose body has been read, and the director that gave it.
func (s *site) request(c *proxyClient) (_ *http.Response, director string) {
	s.Helper()
	answer, err := c.Get(c.url)
	must(s.T, err)
	defer answer.Body.Close()
	_, err = io.Copy(io.Discard, answer.Body)
	must(s.T, err)
	return answer, answer.Header.Get("Server")
}

func (s *site) assertSessionsResume(clients []*proxyClient) {
	clientsByDirector := map[string]int{}
	for _, c := range clients {
		_, first := s.request(c)
		clientsByDirector[first]++
		for range 3 {
			if answer, director := s.request(c); !answer.TLS.DidResume {
				s.Errorf("%s began its TLS session at %s, and %s has not resumed it", c.addr, first, director)
			}
		}
	}
	if clientsByDirector["d1"] == 0 || clientsByDirector["d2"] == 0 {
		s.Errorf("the directors have these numbers of clients: %v", clientsByDirector)
	}
}

// assertReloadsGoUnnoticed reloads both proxies five times, while the clients send one request after another.
func (s *site) assertReloadsGoUnnoticed(clients []*proxyClient) {
	countMoves := func() string {
		return s.mustRun("d1", "saru events --verbose | grep -c '  moved  '")
	}
	movesBefore := countMoves()
	// The reload only sends a signal. It has ended when another worker runs.
	const reload = `workers() { pgrep -P $(cat /run/haproxy.pid) | sort; }; old=$(workers)
		systemctl reload haproxy; until [ "$(comm -13 <(echo "$old") <(workers))" ]; do sleep 0.1; done; sleep 0.5`
	reloaded := make(chan error, 1)
	go func() {
		defer close(reloaded)
		for range 5 {
			for _, host := range []string{"d1", "d2"} {
				if _, err := s.Machine(host).Run(reload); err != nil {
					reloaded <- err
					return
				}
			}
		}
	}()
	directorOf := map[*proxyClient]string{}
	for sent := 0; ; sent++ {
		select {
		case err := <-reloaded:
			must(s.T, err)
			s.Logf("%d requests during ten reloads", sent)
			if moves := countMoves(); moves != movesBefore {
				s.Errorf("saru has logged %s moves, and %s before the reloads", moves, movesBefore)
			}
			return
		case <-time.After(5 * time.Millisecond):
		}
		c := clients[sent%len(clients)]
		answer, director := s.request(c)
		if answer.StatusCode != http.StatusOK || directorOf[c] != "" && directorOf[c] != director {
			s.Fatalf("%s was at %q, and gets %q from %s", c.addr, directorOf[c], answer.Status, director)
		}
		directorOf[c] = director
	}
}

// assertLimitIsExact moves the client in the middle of its requests, so that only peers can keep its count.
func (s *site) assertLimitIsExact(c *proxyClient) {
	const limit, half = 1000, 600
	passed := 0
	send := func() (director string) {
		for range half {
			var answer *http.Response
			if answer, director = s.request(c); answer.StatusCode == http.StatusOK {
				passed++
			}
		}
		return director
	}
	first := send()
	s.mustRun(first, "saru drain")
	if second := send(); second == first || passed != limit {
		s.Errorf("%d requests passed a limit of %d, at %s and then at %s", passed, limit, first, second)
	}
	s.mustRun(first, "saru undrain")
	s.repeatUntil(first, "saru health", "healthy: 2 of 2")
}
