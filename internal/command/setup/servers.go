package setup

import (
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/clientpath"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// A serverSetup has the shell commands that some real servers need.
type serverSetup struct {
	servers  []string
	commands []string
}

// listServerSetups returns the real servers' commands. Servers that need the same share an entry.
func (cs *clusterSpec) listServerSetups() (all []serverSetup) {
	if cs.Target == targetLocal {
		return nil
	}
	var servers []netip.Addr
	commandsByServer := map[netip.Addr][]string{}
	for _, service := range cs.services {
		for _, server := range service.Servers {
			a := server.Addr.Addr()
			// saru itself gives a director the address.
			if cs.isDirector(a) || a.IsLoopback() {
				continue
			}
			for _, command := range cs.listServerCommands(service.ID, server.Real) {
				if commandsByServer[a] == nil {
					servers = append(servers, a)
				}
				commandsByServer[a] = appendUnique(commandsByServer[a], command)
			}
		}
	}
	for _, a := range servers {
		i := slices.IndexFunc(all, func(s serverSetup) bool { return slices.Equal(s.commands, commandsByServer[a]) })
		if i < 0 {
			i, all = len(all), append(all, serverSetup{commands: commandsByServer[a]})
		}
		all[i].servers = append(all[i].servers, a.String())
	}
	return all
}

func (cs *clusterSpec) listServerCommands(id health.ServiceID, server health.Real) []string {
	if server.Forward != health.NAT {
		var tunnel *health.Tunnel
		if server.Forward == health.Tunneling {
			tunnel = &server.Tunnel
		}
		return clientpath.ServerSetupCommands(id.Addr.Addr(), server.Addr.Addr(), tunnel)
	}
	gateway, err := netip.ParseAddr(cs.NATGateway)
	if err != nil {
		return nil
	}
	// With clients on the servers' own LAN, replies would not pass the gateway.
	lan, _ := longestPrefixMatch(cs.ownAddrs, gateway)
	if lan.IsValid() && lan.Contains(id.Addr.Addr()) {
		family := ""
		if gateway.Is6() {
			family = " -6"
		}
		const table = 81
		return []string{
			fmt.Sprintf("ip%s route replace default via %v table %d", family, gateway, table),
			fmt.Sprintf("ip%s rule add from %v table %d", family, server.Addr.Addr(), table),
		}
	}
	return []string{fmt.Sprintf("ip route replace default via %v", gateway)}
}

// noteDirectorsAsRealServers adds a task if IPVS would send clients from one director to another.
func (cs *clusterSpec) noteDirectorsAsRealServers() {
	if cs.Target == targetLocal {
		return
	}
	directors := preflight.Directors{
		Mode:   cmp.Or(cs.Mode, settings.ModeFlood.String()),
		Others: cs.listOtherDirectors(),
	}
	for _, a := range cs.ownAddrs {
		if !a.Addr().IsLoopback() {
			directors.Own = append(directors.Own, a.Addr())
		}
	}
	text, _ := directors.DescribeUseAsRealServers(cs.services)
	if text == "" {
		return
	}
	if rest := cs.listServersBesideDirectors(); len(cs.partners) > 0 && len(rest) > 0 {
		text = fmt.Sprintf("only some real servers are directors, so connections can get lost; if the others run keepalived too, add --force %s; "+
			"otherwise remove the directors from the real servers", suggestFromFlags(rest))
	}
	cs.addTaskf(inFile(checkdFileName), "%s", text)
}

// listServersBesideDirectors returns the other real servers of the services that a director serves.
// It returns none if IPVS would stay even if those were directors too.
func (cs *clusterSpec) listServersBesideDirectors() (rest []netip.Addr) {
	for _, service := range cs.services {
		if !cs.canBeProbed(service) {
			return nil
		}
		var others []netip.Addr
		for _, server := range service.Servers {
			if a := server.Addr.Addr(); !cs.isDirector(a) {
				others = append(others, a)
			}
		}
		if len(others) < len(service.Servers) {
			rest = append(rest, others...)
		}
	}
	slices.SortFunc(rest, netip.Addr.Compare)
	return slices.Compact(rest)
}

func printServerSetups(w io.Writer, all []serverSetup) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintln(w, "\nOn the real servers run this, and add it to their network configuration:")
	for _, s := range all {
		fmt.Fprintln(w)
		for _, line := range printable.WrapAtSpaces("on "+printable.JoinAbbreviated(s.servers), 75) {
			fmt.Fprintln(w, "  #", line)
		}
		for _, command := range s.commands {
			fmt.Fprintln(w, " ", command)
		}
	}
}
