package checker

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// withProxyHeader returns an connectFunc that begins each TCP connection with the header of the
// PROXY protocol. FTP's data connections get none, since servers expect none there.
func withProxyHeader(open connectFunc) connectFunc {
	return func(ctx context.Context, p *health.TargetCheck, network string, port uint16, deadline time.Time) (net.Conn, error) {
		conn, err := open(ctx, p, network, port, deadline)
		isFTPData := p.Check.Kind == "ftp" && port != p.Target.Port()
		if err != nil || network != "tcp" || isFTPData {
			return conn, err
		}
		if _, err := conn.Write(proxyProtocolHeader(p.Check.ProxyProtocol, addrPortOf(conn.LocalAddr()), addrPortOf(conn.RemoteAddr()))); err != nil {
			conn.Close()
			return nil, err
		}
		return conn, nil
	}
}

func addrPortOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
}

// proxyProtocolHeader follows sections 2.1 and 2.2 of HAProxy's proxy-protocol.txt. It names
// the connection's own addresses, which every receiver understands. They are invalid
// only if the server has already reset the connection.
func proxyProtocolHeader(version string, from, to netip.AddrPort) []byte {
	const (
		signature = "\r\n\r\n\x00\r\nQUIT\n"
		// proxyCommand is the command PROXY of version 2.
		proxyCommand = 0x21
	)
	name, family := "TCP4", byte(0x11)
	if to.Addr().Is6() {
		name, family = "TCP6", 0x21
	}
	if version == "v1" {
		return fmt.Appendf(nil, "PROXY %s %v %v %d %d\r\n", name, from.Addr(), to.Addr(), from.Port(), to.Port())
	}
	addresses := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	addresses = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(addresses, from.Port()), to.Port())
	header := binary.BigEndian.AppendUint16(append([]byte(signature), proxyCommand, family), uint16(len(addresses)))
	return append(header, addresses...)
}

// connectWithProxyHeader is the connect check for a server that logs connections
// without the header. It closes in order, because a reset could discard the header.
func (s *session) connectWithProxyHeader() error {
	_, err := s.dial("tcp")
	return err
}
