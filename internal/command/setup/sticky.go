package setup

import "slices"

// planDivisionOfClients applies --sticky, or mentions it. By default a client's connections reach all
// directors, so a proxy on each sees only a part of that client's requests and TLS sessions.
func (cs *clusterSpec) planDivisionOfClients() {
	const adviceForRouters = `the routers divide the clients; to keep each on one director, let them hash only addresses, and set share.sense = "src-addr"`
	hasOwnServers := cs.Target == targetLocal || cs.hadOneActiveServer || slices.ContainsFunc(cs.shares, func(s *shareSpec) bool { return s.lacksServices })
	switch {
	case cs.IsSticky && cs.isSingle():
		cs.addRemarkf(saruFileName, "--sticky changes nothing in mode single, where one director has all clients anyway")
	case cs.IsSticky && cs.isRouted():
		cs.addTaskf(inFile(saruFileName), "--sticky changes nothing in mode routed, where %s", adviceForRouters)
	case cs.isSpread() && len(cs.NextHops) == 0:
		// One director has all clients of a virtual IP.
		if cs.IsSticky {
			cs.addRemarkf(saruFileName, "--sticky changes nothing without --next_hops, since one director has all clients of a virtual IP")
		}
	case cs.IsSticky:
		cs.dividesByClientAddr = true
	case !hasOwnServers || cs.electsOwner():
		// No proxy shares its clients with another.
	case cs.isRouted():
		cs.addRemarkf(saruFileName, "--sticky is for a LAN; here %s", adviceForRouters)
	case cs.dividesByClientAddr:
		cs.addRemarkf(saruFileName, "each client stays on one director, as before and as with --sticky")
	default:
		cs.addRemarkf(saruFileName, "a client's connections reach all directors, which defeats a proxy's rate limits and TLS session cache; to keep each client on one, add --sticky")
	}
}
