package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/vishvananda/netns"
)

// nameServers holds a TCP server on each director, which answers with the director's name.
type nameServers struct {
	listeners []net.Listener
	done      []chan struct{}
}

func (l *lab) startNameServers(network, addr string) *nameServers {
	l.Helper()
	g := &nameServers{listeners: make([]net.Listener, len(l.nodes)), done: make([]chan struct{}, len(l.nodes))}
	for i, n := range l.nodes {
		g.start(l, n, i, network, addr)
	}
	return g
}

// start starts the server of one director.
func (g *nameServers) start(l *lab, n *node, i int, network, addr string) {
	l.Helper()
	var ln net.Listener
	l.must(inNamespace(n.ns, func() (err error) {
		ln, err = net.Listen(network, addr)
		return err
	}))
	done := make(chan struct{})
	g.listeners[i], g.done[i] = ln, done
	go func() {
		defer close(done)
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			// The server speaks HTTP, so that curl can be its client too.
			_ = c.SetDeadline(time.Now().Add(answerTimeout))
			if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
				fmt.Fprintf(c, "HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(n.name), n.name)
			}
			c.Close()
		}
	}()
}

// stop ends the server of one director.
func (g *nameServers) stop(i int) {
	g.listeners[i].Close()
	<-g.done[i]
}

func (g *nameServers) close() {
	for i := range g.listeners {
		g.stop(i)
	}
}

// fetchName connects from one address to another, and returns the name of the server that
// answers.
func fetchName(network, from, to string) (string, error) {
	local, err := net.ResolveTCPAddr(network, from)
	if err != nil {
		return "", err
	}
	c, err := (&net.Dialer{LocalAddr: local, Timeout: answerTimeout}).Dial(network, to)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	return readLastLine(c)
}

const answerTimeout = 5 * time.Second

func readLastLine(c net.Conn) (string, error) {
	if err := c.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return "", err
	}
	b, err := io.ReadAll(c)
	text := string(b)
	return text[strings.LastIndex(text, "\n")+1:], err
}

// countAnswers connects from a range of ports, and counts the answers by server. It fails the
// test if a connection gets no answer.
func (l *lab) countAnswers(ns netns.NsHandle, network, from, to string, first, last int) map[string]int {
	l.Helper()
	by := map[string]int{}
	l.must(inNamespace(ns, func() error {
		for port := first; port <= last; port++ {
			who, err := fetchName(network, fmt.Sprintf("%s:%d", from, port), to)
			if err != nil {
				return err
			}
			by[who]++
		}
		return nil
	}))
	return by
}

// serveHTTP answers requests with name. The server named "outside" adds the client's address.
func (l *lab) serveHTTP(ns netns.NsHandle, addr, name string) {
	l.Helper()
	var ln net.Listener
	l.must(inNamespace(ns, func() (err error) {
		ln, err = net.Listen("tcp", addr)
		return err
	}))
	handler := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		if name == "outside" {
			fmt.Fprintf(w, "%s to %s", name, r.RemoteAddr)
			return
		}
		fmt.Fprint(w, name)
	}
	srv := &http.Server{Handler: http.HandlerFunc(handler), ReadHeaderTimeout: time.Minute}
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Serve returns when the server is closed.
		_ = srv.Serve(ln)
	}()
	l.Cleanup(func() {
		srv.Close()
		<-done
	})
}
