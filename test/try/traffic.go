package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"saru/test/lab"
)

const (
	requestsPerRound = 24
	requestTimeout   = 2 * time.Second
	failedKey        = "failed"

	// envProxy lists real servers, and makes this program a director's proxy.
	envProxy = "SARU_TRY_PROXY"
)

// startWebServer answers each request to r with its name and the name of the director.
func (s *site) startWebServer(r *lab.Node) error {
	config := net.ListenConfig{Control: saveSYNs}
	// A listener with MPTCP cannot save SYNs.
	config.SetMultipathTCP(false)
	var l net.Listener
	if err := r.Do(func() (err error) { l, err = config.Listen(context.Background(), "tcp4", ":80"); return err }); err != nil {
		return err
	}
	s.listeners = append(s.listeners, l)
	s.serving.Go(func() error {
		for {
			c, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return nil
			} else if err != nil {
				return err
			}
			s.serving.Go(func() error {
				c.SetDeadline(time.Now().Add(requestTimeout))
				// Probes and health checks send no request.
				if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
					fmt.Fprintf(c, "HTTP/1.0 200 OK\r\n\r\n%s %s", s.directorOf(c), r)
				}
				return c.Close()
			})
		}
	})
	return nil
}

// saveSYNs makes a listener keep each SYN with its Ethernet header
// (tcp_reqsk_record_syn in net/ipv4/tcp_input.c).
func saveSYNs(_, _ string, c syscall.RawConn) (err error) {
	const withMAC = 2
	closed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_SAVE_SYN, withMAC) })
	return errors.Join(closed, err)
}

// directorOf returns the name of the director that forwarded c's SYN, or "" after an error.
// Under direct routing only the source MAC shows it.
func (s *site) directorOf(c net.Conn) string {
	var frame [256]byte
	size := uint32(len(frame))
	if raw, err := c.(*net.TCPConn).SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.IPPROTO_TCP, unix.TCP_SAVED_SYN, uintptr(unsafe.Pointer(&frame)), uintptr(unsafe.Pointer(&size)), 0)
		})
	}
	for _, d := range s.Directors {
		if bytes.Equal(frame[6:12], d.MAC) {
			return d.Name
		}
	}
	return ""
}

func runProxy(servers []string) error {
	return http.ListenAndServe(":80", &httputil.ReverseProxy{
		Transport: new(http.Transport),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: servers[rand.N(len(servers))]})
		},
	})
}

// A tally counts a round's answers by director and by real server, and its failures.
type tally map[string]int

func (s *site) sendRound() tally {
	var answers [requestsPerRound]string
	var wg sync.WaitGroup
	for i := range answers {
		wg.Go(func() {
			if s.Clients[0].Do(func() (err error) { answers[i], err = fetchPage(); return err }) != nil || answers[i] == "" {
				answers[i] = failedKey
			}
		})
	}
	wg.Wait()
	t := tally{}
	for name := range strings.FieldsSeq(strings.Join(answers[:], " ")) {
		t[name]++
	}
	return t
}

// fetchPage stays on the caller's thread, and so in its namespace. An http.Client would not.
func fetchPage() (string, error) {
	c, err := net.DialTimeout("tcp4", service, requestTimeout)
	if err != nil {
		return "", err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(requestTimeout))
	fmt.Fprint(c, "GET / HTTP/1.0\r\n\r\n")
	answer, err := io.ReadAll(c)
	_, body, _ := strings.Cut(string(answer), "\r\n\r\n")
	return body, err
}

func (s *site) allServe(t tally) bool {
	return t[failedKey] == 0 && !slices.ContainsFunc(s.Directors, func(d *lab.Director) bool { return t[d.Name] == 0 })
}

func (s *site) formatTally(t tally) string {
	var b strings.Builder
	for _, d := range s.Directors {
		bar := strings.Repeat("#", (t[d.Name]+1)/2)
		if !d.Running() {
			bar = "(off)"
		}
		fmt.Fprintf(&b, "%v %2d %-*s", d, t[d.Name], requestsPerRound/2, bar)
	}
	for _, name := range []string{"r1", "r2", failedKey} {
		fmt.Fprintf(&b, "  %s %2d", name, t[name])
	}
	return b.String()
}
