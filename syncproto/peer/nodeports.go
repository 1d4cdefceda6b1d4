package peer

import (
	"maps"
	"net/netip"
	"strings"
)

// These are the bounds of Kubernetes' default range of node ports.
const firstNodePort, lastNodePort = 30000, 32767

type servicePort struct {
	protocol string
	number   uint16
}

// unsharedServices has the services that only one of two nodes has: by port, each address with
// the name of its item.
type unsharedServices map[servicePort]map[netip.Addr]string

func findUnsharedServices(items, others map[string]string) unsharedServices {
	found := unsharedServices{}
	for name := range items {
		_, isShared := others[name]
		// The names of real servers and of marks have a space.
		if isShared || strings.Contains(name, " ") {
			continue
		}
		address, protocol, _ := strings.Cut(name, "/")
		at, err := netip.ParseAddrPort(address)
		if err != nil {
			continue
		}
		port := servicePort{protocol, at.Port()}
		if found[port] == nil {
			found[port] = map[netip.Addr]string{}
		}
		found[port][at.Addr()] = name
	}
	return found
}

// omitNodePorts returns both lists without the services that each node has on addresses of its own,
// as kube-proxy makes them. No failover moves their clients. Both nodes must have the port, so
// that a missing service is still a difference. The arguments are not modified.
func omitNodePorts(ours, theirs map[string]string, peerAddr netip.Addr) (_, _ map[string]string) {
	onlyThere := findUnsharedServices(theirs, ours)
	isOmitted := map[string]bool{}
	for port, here := range findUnsharedServices(ours, theirs) {
		there := onlyThere[port]
		isKubernetesPort := port.number >= firstNodePort && port.number <= lastNodePort
		hasOneAddrEach := len(here) == 1 && len(there) == 1
		if there[peerAddr] == "" || !isKubernetesPort && !hasOneAddrEach {
			continue
		}
		for _, name := range here {
			isOmitted[name] = true
		}
		for _, name := range there {
			isOmitted[name] = true
		}
	}
	if len(isOmitted) == 0 {
		return ours, theirs
	}
	omit := func(items map[string]string) map[string]string {
		items = maps.Clone(items)
		maps.DeleteFunc(items, func(name, _ string) bool {
			service, _, _ := strings.Cut(name, " ")
			return isOmitted[service]
		})
		return items
	}
	return omit(ours), omit(theirs)
}
