package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// Requests between directors share the gossip's TCP port, so firewalls need no further rule.

const (
	// memberlistFirstByte begins each of memberlist's connections: hasLabelMsg in its net.go.
	memberlistFirstByte = 244
	// connectTimeout bounds a connection's handshake, and the wait for its first byte.
	connectTimeout = 2 * time.Second
)

// RequestConns delivers the connections on which other directors send requests. They arrive at
// the gossip's port too. The receiver closes them. Until it calls a connection's method
// MarkAuthenticated, that connection may be closed to make room for newer ones.
func (node *Node) RequestConns() <-chan net.Conn { return node.transport.requestConns }

// Dial connects to a member for a request.
func (node *Node) Dial(ctx context.Context, name string) (net.Conn, error) {
	node.mu.Lock()
	p, there := node.peersByName[name]
	at := node.knownAddrByName[name]
	node.mu.Unlock()
	switch {
	case !there:
		return nil, fmt.Errorf("%s is unreachable: its machine, its network or its saru is down, or port %d is blocked", name, node.bindAddr.Port())
	case !p.AcceptsRequests:
		return nil, fmt.Errorf("%s runs saru %s, which takes no requests from other directors; run the command there, or upgrade it", name, p.Version)
	}
	d := net.Dialer{Timeout: connectTimeout, LocalAddr: &net.TCPAddr{IP: node.bindAddr.Addr().AsSlice()}}
	c, err := d.DialContext(ctx, "tcp", at.String())
	if err != nil {
		// A *net.OpError would repeat the address, so it is unwrapped.
		return nil, fmt.Errorf("%s is unreachable at %v: %w", name, at, errors.Unwrap(err))
	}
	return c, nil
}

// routeConn hands a connection to memberlist or to RequestConns, by its first byte.
func (t *limitedTransport) routeConn(c *limitedConn) {
	ctx, cancel := context.WithTimeout(t.ctx, connectTimeout)
	defer cancel()
	stopClosing := context.AfterFunc(ctx, func() { c.Close() })
	first := make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil || !stopClosing() {
		c.Close()
		return
	}
	c.peeked = first
	to, conn := t.requestConns, net.Conn(c)
	if first[0] == memberlistFirstByte {
		to, conn = t.gossipConns, sealingConn{c, t.sealer}
	}
	select {
	case to <- conn:
	case <-ctx.Done():
		c.Close()
	}
}
