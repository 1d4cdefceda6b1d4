package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// Package remote shares the gossip's TCP port, so firewalls need no further rule.

const (
	// labelled is the first byte of memberlist's connections: hasLabelMsg in its net.go.
	labelled = 244
	// connectWithin bounds a connection's handshake, and the wait for its first byte.
	connectWithin = 2 * time.Second
)

// Requests delivers the connections that are not gossip. The receiver closes them.
func (g *Node) Requests() <-chan net.Conn { return g.net.requests }

// Dial connects to a member for a request.
func (g *Node) Dial(ctx context.Context, name string) (net.Conn, error) {
	g.mu.Lock()
	p, there := g.peers[name]
	at := g.ever[name]
	g.mu.Unlock()
	switch {
	case !there:
		return nil, fmt.Errorf("%s is unreachable: its saru is stopped, or port %d is blocked", name, g.bind.Port())
	case !p.Requests:
		return nil, fmt.Errorf("%s runs saru %s, which takes no requests from other directors; run the command there, or upgrade it", name, p.Version)
	}
	d := net.Dialer{Timeout: connectWithin, LocalAddr: &net.TCPAddr{IP: g.bind.Addr().AsSlice()}}
	c, err := d.DialContext(ctx, "tcp", at.String())
	if err != nil {
		return nil, fmt.Errorf("%s is unreachable at %v: %w", name, at, errors.Unwrap(err)) // a *net.OpError repeats the address
	}
	return c, nil
}

// route hands a connection to memberlist or to Requests, by its first byte.
func (n *gossipNet) route(c *gossipConn) {
	ctx, cancel := context.WithTimeout(n.ended, connectWithin)
	defer cancel()
	keep := context.AfterFunc(ctx, func() { c.Close() })
	first := make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil || !keep() {
		c.Close()
		return
	}
	to := n.requests
	if c.peeked = first; first[0] == labelled {
		to = n.streams
	}
	select {
	case to <- c:
	case <-ctx.Done():
		c.Close()
	}
}
