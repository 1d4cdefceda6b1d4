package proberules

import (
	"slices"
	"time"
)

// A serverClass says how likely it is that clients call a listening port.
type serverClass uint8

const (
	noServer serverClass = iota
	unknownServer
	usualServer
)

// usualServerPorts are those of DNS, web, mail and directory servers, and of databases.
var usualServerPorts = []uint16{53, 80, 389, 443, 587, 636, 993, 1433, 1521, 3306, 5432, 5672, 6379, 6432, 6443, 8080, 8443}

// administrationPorts are those of ssh, rpcbind, LLMNR, Cockpit, the monitoring agents of Munin,
// Nagios, Icinga, Checkmk, Prometheus and Zabbix, and of the metrics of our own daemons.
var administrationPorts = []uint16{22, 111, 4949, 5355, 5665, 5666, 6556, 9090, 9100, 9645, 9646, 9647, 10050}

const (
	// firstEphemeralPort begins the kernel's default range of ports that programs get at random.
	firstEphemeralPort = 32768

	// A server that listens for serverSettlesAfter within serversStartWithin after a start or a
	// takeover belongs to the service. A later one may be an operator's experiment, and must listen
	// for lateServerSettlesAfter.
	serversStartWithin     = time.Minute
	serverSettlesAfter     = 3 * time.Second
	lateServerSettlesAfter = time.Hour
)

// A ServerGuess finds the director's own server among the listeners where share.probe_ports does not
// name it, so its result is only good for a warning. The zero value is a director that has just
// started, at time 0.
type ServerGuess struct {
	// Ports are those on which the expected server last listened.
	Ports []uint16
	// HasServedClients means that a usual server has settled here while the director had clients.
	HasServedClients bool
	// expected is the best class that has settled.
	expected serverClass
	// present is the best class that listens, since presentSince.
	present      serverClass
	presentSince time.Duration
}

// FindListener takes the TCP ports on which clients of the virtual addresses would find a listener.
// peerHadServer means that another director has served clients with a usual server, and that this one
// cannot pass them on instead. The result is never Listening, since any port may be the wrong one.
func (g *ServerGuess) FindListener(now time.Duration, all []uint16, o *ServerObserver, peerHadServer bool) ListenerState {
	class, ports := classifyPorts(all)
	if class != g.present {
		g.present = class
		g.presentSince = now
	}
	settlesAfter := lateServerSettlesAfter
	cameWithClients := o.HasClients && g.presentSince-o.lastUnneededAt < serversStartWithin
	if g.presentSince < serversStartWithin || cameWithClients {
		settlesAfter = serverSettlesAfter
	}
	if class >= g.expected && now-g.presentSince >= settlesAfter {
		g.expected = class
		g.Ports = ports
		if class == usualServer && o.HasClients {
			g.HasServedClients = true
		}
	}
	lacksPeersServer := peerHadServer && class == noServer
	if class < g.expected || lacksPeersServer {
		return NotListening
	}
	return ListenerUnknown
}

// classifyPorts returns the best class among the ports, and the sorted ports of that class.
func classifyPorts(all []uint16) (best serverClass, ports []uint16) {
	for _, port := range all {
		class := unknownServer
		if slices.Contains(usualServerPorts, port) {
			class = usualServer
		} else if port >= firstEphemeralPort || slices.Contains(administrationPorts, port) {
			continue
		}
		if class > best {
			best, ports = class, nil
		}
		if class == best {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return best, slices.Compact(ports)
}
