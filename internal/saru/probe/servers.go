package probe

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

	// serverMayBeAbsentFor is how long a server may take to restart, or to start with the share.
	serverMayBeAbsentFor = 5 * time.Second
)

// A ServerWatchInput is all that a ServerWatch decides by.
type ServerWatchInput struct {
	// Ports are the TCP ports on which clients of the virtual addresses would find a listener.
	Ports []uint16
	// HasClients means that this director has buckets.
	HasClients bool
	// IsStartingServer means that a program of the operator runs, which may start the server.
	IsStartingServer bool
	// PeerHadServer means that another director has served clients with a usual server, and that
	// this director cannot pass them on instead.
	PeerHadServer bool
}

// A ServerWatch notices that the director's own server has stopped where share.probe_ports does not
// name it. It has to guess which listeners clients call, so its result is only good for a warning.
// A director that never had a server, such as a gateway, gets none.
//
// The zero value is a director that has just started, at time 0.
type ServerWatch struct {
	// expected is the best class that has settled, and expectedPorts has its latest ports.
	expected      serverClass
	expectedPorts []uint16
	// present is the best class that listens, since presentSince.
	present      serverClass
	presentSince time.Duration
	// lackedClientsAt is when this director last had no clients, or was starting its server.
	lackedClientsAt time.Duration
	// hasServedClients means that a usual server has settled here while the director had clients.
	hasServedClients bool
}

// Update takes the latest facts. It reports whether clients reach this director although its server
// is missing, and on which ports that server last listened, if that is known.
func (w *ServerWatch) Update(now time.Duration, in ServerWatchInput) (isMissing bool, ports []uint16) {
	class, ports := classifyPorts(in.Ports)
	if class != w.present {
		w.present, w.presentSince = class, now
	}
	if !in.HasClients || in.IsStartingServer {
		w.lackedClientsAt = now
	}
	settlesAfter := lateServerSettlesAfter
	if w.presentSince < serversStartWithin || in.HasClients && w.presentSince-w.lackedClientsAt < serversStartWithin {
		settlesAfter = serverSettlesAfter
	}
	if class >= w.expected && now-w.presentSince >= settlesAfter {
		w.expected, w.expectedPorts = class, ports
		w.hasServedClients = w.hasServedClients || class == usualServer && in.HasClients
	}
	if now-max(w.presentSince, w.lackedClientsAt) < serverMayBeAbsentFor {
		return false, nil
	}
	if class < w.expected {
		return true, w.expectedPorts
	}
	// A server on any other port may be the one that clients use.
	return in.PeerHadServer && class == noServer, nil
}

// HasServedClients reports whether this director has had clients and a usual server at one time.
func (w *ServerWatch) HasServedClients() bool { return w.hasServedClients }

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
