package preflight

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/daemon/checklist"
	"saru/internal/saru/settings"
)

// This file finds the daemons' ports that another program has taken. Docker Swarm, MetalLB and
// Serf use saru's default port.

// examplePort is below the kernel's ephemeral ports, and far from those of syncd and checkd.
const examplePort = 17946

// DescribeTakenPort returns the cause and the remedy if a port of the shares is in use on this
// machine although saru does not answer, and otherwise "".
func DescribeTakenPort(shares ...*settings.Share) string {
	for _, s := range shares {
		taken := findTakenPort(s.BindAddr, 2, s.ControlSocket, s.File.Control.Socket)
		if taken == "" {
			continue
		}
		example := netip.AddrPortFrom(s.BindAddr.Addr(), examplePort)
		for _, at := range s.JoinAddrs {
			if at != s.BindAddr {
				example = netip.AddrPortFrom(at.Addr(), examplePort)
			}
		}
		return fmt.Sprintf("%s is in use, and saru does not answer; if 'ss -lntup' names another program, saru cannot start: "+
			"on all directors, write a free port behind each address of cluster.join and cluster.bind, as in %q; 'saru init --force' does so if --peers has the port", taken, example)
	}
	return ""
}

// warnOfTakenPorts only warns, because the daemon itself may run with another control socket.
func (d *daemonSet) warnOfTakenPorts(l *checklist.List) {
	if text := DescribeTakenPort(d.saru.Shares...); text != "" {
		l.Warnf("saru", "%s", text)
	}
	const format = "%s is in use, and %s does not answer; if 'ss -lntup' names another program, give all directors another port in %s"
	if d.syncd != nil {
		// syncd's own check reports a missing address.
		place, _ := d.syncd.UDP.Locate()
		if taken := findTakenPort(netip.AddrPortFrom(place.Addr, d.syncd.UDP.Group.Port()), 1, d.syncd.ControlSocket); taken != "" {
			l.Warnf("syncd", format, taken, "syncd", "sync.group of syncd.toml")
		}
	}
	if d.checkd != nil {
		if taken := findTakenPort(d.checkdEndpoints.Listen, 2, d.checkd.SocketPath); taken != "" {
			l.Warnf("checkd", format, taken, "checkd", "cluster.peers of checkd.toml")
		}
	}
}

// findTakenPort tries a TCP port, and so many UDP ports from the same number on. It names the first
// that is in use, or returns "". It tries none while their daemon runs, which may be about to bind them.
func findTakenPort(at netip.AddrPort, udpPorts uint16, controlSockets ...string) string {
	if !at.IsValid() || slices.ContainsFunc(controlSockets, mayRun) {
		return ""
	}
	if isPortTaken(unix.SOCK_STREAM, at.Addr(), at.Port()) {
		return fmt.Sprint("TCP port ", at.Port())
	}
	for i := range udpPorts {
		if isPortTaken(unix.SOCK_DGRAM, at.Addr(), at.Port()+i) {
			return fmt.Sprint("UDP port ", at.Port()+i)
		}
	}
	return ""
}

// isPortTaken binds a socket for a moment. It does not listen, so no peer can connect to it.
func isPortTaken(socketType int, addr netip.Addr, port uint16) bool {
	family := unix.AF_INET6
	var at unix.Sockaddr = &unix.SockaddrInet6{Addr: addr.As16(), Port: int(port)}
	if addr.Is4() {
		family = unix.AF_INET
		at = &unix.SockaddrInet4{Addr: addr.As4(), Port: int(port)}
	}
	fd, err := unix.Socket(family, socketType|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	// The closed connections of a stopped daemon must not count.
	if socketType == unix.SOCK_STREAM && unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) != nil {
		return false
	}
	return errors.Is(unix.Bind(fd, at), unix.EADDRINUSE)
}

// mayRun reports whether a daemon listens at a control socket, or this user cannot tell.
func mayRun(socket string) bool {
	conn, err := net.DialTimeout("unix", socket, time.Second)
	if err == nil {
		conn.Close()
	}
	return !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ECONNREFUSED)
}
