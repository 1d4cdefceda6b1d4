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
	"saru/internal/netif"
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
		return fmt.Sprintf("%s is in use, and saru does not answer; if 'ss -tuanp' names another program, saru cannot start: "+
			"on all directors, write a free port behind each address of cluster.join and cluster.bind, as in %q; 'saru init --force' does so if --peers has the port", taken, example)
	}
	return ""
}

// warnOfTakenPorts only warns, because the daemon itself may run with another control socket.
func (d *daemonSet) warnOfTakenPorts(l *checklist.List) {
	if text := DescribeTakenPort(d.saru.Shares...); text != "" {
		l.Warnf("saru", "%s", text)
	}
	const format = "%s is in use, and %s does not answer; if 'ss -tuanp' names another program, give all directors another port in %s"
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

// findTakenPort names the first port that is in use, or returns "". It tries none while their daemon runs.
func findTakenPort(at netip.AddrPort, udpPorts uint16, controlSockets ...string) string {
	if slices.ContainsFunc(controlSockets, mayRun) {
		return ""
	}
	if port, found := netif.FindTakenPort(at, udpPorts); found {
		return port.String()
	}
	return ""
}

// mayRun reports whether a daemon listens at a control socket, or this user cannot tell.
func mayRun(socket string) bool {
	conn, err := net.DialTimeout("unix", socket, time.Second)
	if err == nil {
		conn.Close()
	}
	return !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ECONNREFUSED)
}
