package peertest

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"
)

// A session sets a deadline before each read, and takes io.EOF at the hello to mean that the peer
// lacks the key. As with TCP, it must not matter whether the peer closes before or after that.
func TestStreamThatThePeerClosedAcceptsDeadlinesAndEndsWithEOF(t *testing.T) {
	for _, closer := range []string{"client", "server"} {
		t.Run(closer+" closes", func(t *testing.T) {
			closed, open := connect(t)
			if closer == "server" {
				closed, open = open, closed
			}
			closed.Close()
			defer open.Close()
			deadline := time.Now().Add(time.Minute)
			if err := errors.Join(open.SetDeadline(deadline), open.SetReadDeadline(deadline), open.SetWriteDeadline(deadline)); err != nil {
				t.Errorf("set deadlines: %v", err)
			}
			if _, err := open.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("read: %v, want EOF", err)
			}
		})
	}
}

// connect returns both ends of a stream between two new nodes.
func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	network := New(1)
	from, to := network.Node(1), network.Node(2)
	dialled := make(chan error)
	go func() {
		var err error
		client, err = from.Dial(t.Context(), netip.AddrPortFrom(to.addr, Port))
		dialled <- err
	}()
	server, err := to.Accept()
	if err := errors.Join(err, <-dialled); err != nil {
		t.Fatal(err)
	}
	return client, server
}
