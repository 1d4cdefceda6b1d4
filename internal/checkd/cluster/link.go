package cluster

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/daemon/gossip"
	"saru/internal/netif"
	"saru/internal/seal"
)

const (
	datagramKeyPurpose = "checkd datagram"
	gossipKeyPurpose   = "checkd gossip"

	// socketBufferSize, in bytes, leaves room for every peer to send a burst of missing
	// records at once.
	socketBufferSize = 4 << 20
)

// dropReasonByError names the counters of datagrams that do not open.
var dropReasonByError = map[error]string{
	seal.ErrTooShort: "malformed", seal.ErrVersion: "version", seal.ErrUnknownKey: "unknown_key",
	seal.ErrForged: "forged", seal.ErrReplay: "replay", seal.ErrTooManySenders: "sender_limit",
	seal.ErrRestored: "stale",
}

// A peerTransport is a Node's connection to the other directors.
type peerTransport struct {
	node       *Node
	gossipAddr netip.AddrPort
	gossip     *gossip.Node
	conn       *net.UDPConn
	rawConn    syscall.RawConn
	keys       *seal.Keyring
	sealer     *seal.Sealer
	opener     *seal.Opener
	// sendBuffer is guarded by the Node's lock.
	sendBuffer []byte
}

// CheckSettings returns an error of config.NotReadyf while this machine lacks the address or the ports that s needs.
func CheckSettings(ctx context.Context, s settings.Cluster) error {
	at, err := resolveSettings(ctx, s)
	if err != nil || !at.gossipAddr.IsValid() {
		return err
	}
	conn, err := at.listen(netip.AddrPortFrom(at.gossipAddr.Addr(), 0))
	if err != nil {
		return err
	}
	return cmp.Or(conn.Close(), netif.RequireNoOutgoingConn(at.gossipAddr, 2))
}

func (at *resolvedSettings) listen(addr netip.AddrPort) (*net.UDPConn, error) {
	conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(addr))
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return nil, config.NotReadyf("cluster.listen = %q: no interface of this machine has this address", at.gossipAddr)
	} else if err != nil {
		return nil, config.ListenErrorf(err, "cluster.listen = %q: %w; checkd needs this port and the next", at.gossipAddr, err)
	}
	return conn, nil
}

func openPeerTransport(n *Node, at *resolvedSettings) (*peerTransport, error) {
	conn, err := at.listen(datagramAddress(at.gossipAddr))
	if err != nil {
		return nil, err
	}
	l := &peerTransport{node: n, gossipAddr: at.gossipAddr, conn: conn, keys: at.keys, sealer: seal.NewSealer(at.keys, datagramKeyPurpose)}
	l.opener = seal.NewOpener(at.keys, datagramKeyPurpose, l.sealer)
	if l.rawConn, err = conn.SyscallConn(); err == nil {
		l.growSocketBuffers()
		// The address names the member, since cloned machines share all other names.
		l.gossip, err = gossip.Open(n.options.Log, gossip.Config{
			Name: at.gossipAddr.String(), Cluster: "checkd", Role: "checkd", Version: n.options.Version,
			Bind: at.gossipAddr, BindSettingName: "cluster.listen", Seeds: at.seeds,
			Keys: at.keys, KeyPurpose: gossipKeyPurpose, PingInterval: time.Second,
		}, l)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return l, nil
}

// growSocketBuffers ignores errors. Smaller buffers only lose datagrams, and lost records are
// fetched again when the checksums differ.
func (t *peerTransport) growSocketBuffers() {
	_ = t.rawConn.Control(func(fd uintptr) {
		for _, option := range []int{unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, unix.SO_SNDBUF, unix.SO_SNDBUFFORCE} {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, option, socketBufferSize)
		}
	})
}

func (t *peerTransport) close() error { return errors.Join(t.gossip.Close(), t.conn.Close()) }

func (t *peerTransport) updateKeysAndSeeds(at *resolvedSettings) {
	if t.keys.Replace(at.keys) {
		t.node.options.Log.Info("the keys have changed", "keys", t.keys.Fingerprints())
	}
	t.gossip.SetSeeds(at.seeds)
}

// send runs under the Node's lock.
func (t *peerTransport) send(to netip.AddrPort, datagram []byte) {
	t.sendBuffer, _ = t.sealer.Seal(t.sendBuffer[:0], datagram)
	t.sendSealed(to, t.sendBuffer)
}

// sendSealed uses the system call directly, because package net would wait for room in the
// socket's buffer.
func (t *peerTransport) sendSealed(to netip.AddrPort, sealed []byte) {
	var sendErr error
	err := t.rawConn.Control(func(fd uintptr) {
		sendErr = unix.Sendto(int(fd), sealed, 0, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
	})
	if err != nil || sendErr != nil {
		t.node.core.CountDrop("send_failed")
	}
}

func (t *peerTransport) receiveDatagrams(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = t.conn.SetReadDeadline(time.Unix(1, 0)) })()
	sealed, plain := make([]byte, core.MaxDatagramSize+seal.Overhead), make([]byte, 0, core.MaxDatagramSize)
	for ctx.Err() == nil {
		size, from, err := t.conn.ReadFromUDPAddrPort(sealed)
		// Reading fails when ctx has ended, or when memory is short for a moment.
		if err != nil {
			task.Pause(ctx, 10*time.Millisecond)
			continue
		}
		datagram, _, _, err := t.opener.OpenFrom(plain, sealed[:size], from.Addr())
		if now := t.node.lock(); err != nil {
			t.handleRefusal(sealed[:size], from, err)
		} else {
			t.node.core.Receive(from, datagram, now)
		}
		t.node.unlock()
		if err == seal.ErrRestored {
			return err
		}
	}
	return nil
}

// handleRefusal counts a datagram that did not open, and looks for a restored snapshot. It runs
// under the Node's lock.
func (t *peerTransport) handleRefusal(sealed []byte, from netip.AddrPort, why error) {
	t.node.core.CountDrop(dropReasonByError[why])
	if why != seal.ErrReplay {
		return
	}
	if proof := t.opener.ProofOfRestore(sealed); proof != nil {
		t.sendSealed(from, proof)
	}
}

// Discovered implements gossip.Listener.
func (t *peerTransport) Discovered(_ context.Context, _ string, at netip.AddrPort) {
	t.node.addPeerAddr(at)
}

// NameConflict implements gossip.Listener. Names that are addresses do not conflict.
func (*peerTransport) NameConflict(netip.AddrPort) {}
