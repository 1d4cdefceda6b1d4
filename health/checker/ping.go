package checker

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"saru/health"
)

// checkPing spreads its tries over the timeout. A late answer to an earlier try counts.
func (s *session) checkPing(p *health.Ping) error {
	request, reply := icmp.Type(ipv4.ICMPTypeEcho), byte(ipv4.ICMPTypeEchoReply)
	if s.Probe.Target.Addr().Is6() {
		request, reply = ipv6.ICMPTypeEchoRequest, byte(ipv6.ICMPTypeEchoReply)
	}
	conn, err := s.dialICMP(request.Protocol())
	if err != nil {
		return err
	}
	token, tries := []byte(rand.Text()), max(int(p.Tries), 1)
	for try := 1; try <= tries; try++ {
		message := icmp.Message{Type: request, Body: &icmp.Echo{Seq: try, Data: token}}
		// Marshal fails only for an unknown type.
		echo, _ := message.Marshal(nil)
		until := s.Start.Add(s.timeout * time.Duration(try) / time.Duration(tries))
		if err = conn.SetDeadline(until); err == nil {
			_, err = conn.Write(echo)
		}
		for err == nil {
			var packet []byte
			if packet, err = readDatagram(conn); isEchoReply(packet, reply, token) {
				return nil
			}
		}
	}
	return err
}

// isEchoReply reports whether a packet is an echo reply that carries the token. It finds the
// ICMP header by counting from the packet's end, since only raw IPv4 sockets keep the IP
// header. An ICMP error that quotes the request has the request's type in that place, and so
// does not match.
func isEchoReply(packet []byte, reply byte, token []byte) bool {
	const header = 8
	front, is := bytes.CutSuffix(packet, token)
	return is && len(front) >= header && front[len(front)-header] == reply
}

// dialICMP prefers the kind of socket that needs no capability: see icmp(7).
func (s *session) dialICMP(protocol int) (net.Conn, error) {
	sock, err := s.newSocket(s.Probe, unix.SOCK_DGRAM, protocol, 0)
	if errors.Is(err, unix.EACCES) {
		if sock, err = s.newSocket(s.Probe, unix.SOCK_RAW, protocol, 0); errors.Is(err, unix.EPERM) {
			err = fmt.Errorf("ping needs CAP_NET_RAW or a group in net.ipv4.ping_group_range: %w", err)
		}
	}
	if err != nil {
		return nil, err
	}
	conn, err := sock.connectAndRegisterWithPoller(s.ctx, s.deadline)
	if err == nil {
		s.closeOnCleanup(conn)
	}
	return conn, err
}
