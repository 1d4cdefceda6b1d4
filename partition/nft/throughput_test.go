package nft_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/partition"
)

// An httpDirector is a director that answers one client's HTTP requests on the VIP.
type httpDirector struct {
	client *host
	// conn stays open between requests.
	conn net.Conn
}

// newHTTPDirector starts a director, with a filter or without any.
func newHTTPDirector(b *testing.B, filtered bool) *httpDirector {
	client, d := newHost(b, "client"), newHost(b, "director")
	client.connect(d, "eth1")
	client.run("ip addr add 10.9.0.1/24 dev eth1")
	d.run("ip addr add 10.9.0.100/32 dev lo")
	d.run("ip addr add 10.9.0.2/24 dev eth0")
	mac := d.mac("eth0")
	if filtered {
		d.openNftFilter(b, plainPlan(), partition.FullSet(256))
		mac = sharedMAC.String()
	}
	client.run("ip neigh replace 10.9.0.100 lladdr " + mac + " dev eth1 nud permanent")
	var ln net.Listener
	d.do(func() (err error) {
		ln, err = net.Listen("tcp4", fmt.Sprintf("%v:%d", vip, port))
		return err
	})
	page := make([]byte, 4096)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(page) })}
	done := make(chan error, 1)
	go func() { done <- server.Serve(ln) }()
	b.Cleanup(func() {
		server.Close()
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			b.Error(err)
		}
	})
	s := &httpDirector{client: client}
	client.do(func() (err error) {
		s.conn, err = net.Dial("tcp4", fmt.Sprintf("%v:%d", vip, port))
		return err
	})
	b.Cleanup(func() { s.conn.Close() })
	return s
}

// getPage requests the page once.
func getPage(c net.Conn, r *bufio.Reader) error {
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: lab\r\n\r\n"); err != nil {
		return err
	}
	resp, err := http.ReadResponse(r, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}

// getKeepAlive makes n requests on one connection.
func (s *httpDirector) getKeepAlive(n int) error {
	r := bufio.NewReader(s.conn)
	for range n {
		if err := getPage(s.conn, r); err != nil {
			return err
		}
	}
	return nil
}

// getWithNewConns makes n requests, each on a new connection. The client ends each connection
// with a reset, so that no port stays in TIME_WAIT.
func (s *httpDirector) getWithNewConns(n int) error {
	return s.client.try(func() error {
		for range n {
			c, err := net.Dial("tcp4", fmt.Sprintf("%v:%d", vip, port))
			if err != nil {
				return err
			}
			c.(*net.TCPConn).SetLinger(0)
			if err := errors.Join(getPage(c, bufio.NewReader(c)), c.Close()); err != nil {
				return err
			}
		}
		return nil
	})
}

// BenchmarkRequests measures the cost of HTTP requests for a 4 KiB page, with and without a
// director's filter, on one connection and on new connections. The unit us is the CPU time of
// client and server together for one request, since wall time depends on the machine's other
// load. admitted/none is the ratio.
func BenchmarkRequests(b *testing.B) {
	none, admitted := newHTTPDirector(b, false), newHTTPDirector(b, true)
	for _, c := range []struct {
		name string
		ask  func(s *httpDirector, n int) error
		n    int
	}{
		{"kept", (*httpDirector).getKeepAlive, 200},
		{"fresh", (*httpDirector).getWithNewConns, 50},
	} {
		b.Run(c.name, func(b *testing.B) {
			var cost, took [2][]float64
			for b.Loop() {
				for i, s := range []*httpDirector{none, admitted} {
					start, began := cpuTime(b, unix.CLOCK_PROCESS_CPUTIME_ID), time.Now()
					if err := c.ask(s, c.n); err != nil {
						b.Fatal(err)
					}
					cost[i] = append(cost[i], float64(cpuTime(b, unix.CLOCK_PROCESS_CPUTIME_ID)-start)/1000/float64(c.n))
					took[i] = append(took[i], time.Since(began).Seconds()/float64(c.n))
				}
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(median(cost[0]), "us-none")
			b.ReportMetric(median(cost[1]), "us-admitted")
			b.ReportMetric(median(cost[1])/median(cost[0]), "admitted/none")
			b.ReportMetric(1/median(took[0]), "requests/s-none")
			b.ReportMetric(1/median(took[1]), "requests/s-admitted")
		})
	}
}
