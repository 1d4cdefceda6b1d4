package cluster

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/cluster/core"
	"saru/internal/config"
	"saru/internal/gossip"
	"saru/internal/seal"
	"saru/internal/task"
)

const (
	datagramPurpose = "checkd datagram"
	gossipPurpose   = "checkd gossip"

	// socketBufferSize, in bytes, leaves room for every peer to send a burst of missing
	// records at once.
	socketBufferSize = 4 << 20
)

// dropReasons names the counters of datagrams that do not open.
var dropReasons = map[error]string{
	seal.ErrTooShort: "malformed", seal.ErrVersion: "version", seal.ErrUnknownKey: "unknown_key",
	seal.ErrForged: "forged", seal.ErrReplay: "replay", seal.ErrTooManySenders: "sender_limit",
}

// A link is a Node's connection to the other directors.
type link struct {
	node   *Node
	bind   netip.AddrPort
	gossip *gossip.Node
	conn   *net.UDPConn
	raw    syscall.RawConn
	sealer *seal.Sealer
	opener *seal.Opener
	// sendBuffer is guarded by the Node's lock.
	sendBuffer []byte
}

func openLink(n *Node, at *resolvedSettings) (*link, error) {
	conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(datagramAddress(at.bind)))
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return nil, config.NotReadyf("cluster.listen = %q: no interface of this machine has this address", at.bind)
	} else if err != nil {
		return nil, config.ListenErrorf(err, "cluster.listen = %q: %w; checkd needs this port and the next", at.bind, err)
	}
	l := &link{node: n, bind: at.bind, conn: conn, sealer: seal.NewSealer(at.keys, datagramPurpose), opener: seal.NewOpener(at.keys, datagramPurpose)}
	if l.raw, err = conn.SyscallConn(); err == nil {
		l.growBuffers()
		// The address names the member, since cloned machines share all other names.
		l.gossip, err = gossip.Open(n.options.Log, gossip.Config{
			Name: at.bind.String(), Cluster: "checkd", Role: "checkd", Version: n.options.Version,
			Bind: at.bind, BindSettingName: "cluster.listen", Seeds: at.seeds,
			Keys: at.keys, KeyPurpose: gossipPurpose, PingInterval: time.Second,
		}, l)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return l, nil
}

// growSocketBuffers ignores errors. Smaller buffers only lose datagrams, and lost records are
// fetched again when the checksums differ.
func (l *link) growBuffers() {
	_ = l.raw.Control(func(fd uintptr) {
		for _, option := range []int{unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, unix.SO_SNDBUF, unix.SO_SNDBUFFORCE} {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, option, socketBufferSize)
		}
	})
}

func (l *link) close() error { return errors.Join(l.gossip.Close(), l.conn.Close()) }

func (l *link) reload(at *resolvedSettings) error {
	l.opener.SetKeys(at.keys)
	l.sealer.SetKeys(at.keys)
	l.gossip.SetSeeds(at.seeds)
	return l.gossip.SetKeys(at.keys)
}

// send runs under the Node's lock. It uses the system call directly, because package net would
// wait for room in the socket's buffer.
func (l *link) send(to netip.AddrPort, datagram []byte) {
	l.sendBuffer, _ = l.sealer.Seal(l.sendBuffer[:0], datagram)
	var sendErr error
	err := l.raw.Control(func(fd uintptr) {
		sendErr = unix.Sendto(int(fd), l.sendBuffer, 0, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
	})
	if err != nil || sendErr != nil {
		l.node.core.CountDrop("send_failed")
	}
}

func (l *link) receiveDatagrams(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = l.conn.SetReadDeadline(time.Unix(1, 0)) })()
	sealed, plain := make([]byte, core.MaxDatagram+seal.Overhead), make([]byte, 0, core.MaxDatagram)
	for ctx.Err() == nil {
		size, from, err := l.conn.ReadFromUDPAddrPort(sealed)
		// Reading fails when ctx has ended, or when memory is short for a moment.
		if err != nil {
			task.Pause(ctx, 10*time.Millisecond)
			continue
		}
		datagram, _, _, err := l.opener.OpenFrom(plain, sealed[:size], from.Addr())
		if now := l.node.lock(); err != nil {
			l.node.core.CountDrop(dropReasons[err])
		} else {
			l.node.core.Receive(from, datagram, now)
		}
		l.node.unlock()
	}
	return nil
}

// Discovered implements gossip.Listener.
func (l *link) Discovered(_ context.Context, _ string, at netip.AddrPort) { l.node.addContact(at) }

// NameConflict implements gossip.Listener. Names that are addresses do not conflict.
func (*link) NameConflict(netip.AddrPort) {}
