package setup

import (
	"cmp"
	"fmt"
	"slices"
)

// webPages has the usual ports of web servers. Those with TLS come first, because the others often only redirect.
var webPages = []struct {
	port   int
	format string
}{
	{443, "https://%s/"},
	{8443, "https://%s:8443/"},
	{80, "http://%s/"},
	{8080, "http://%s:8080/"},
	{8000, "http://%s:8000/"},
}

var webServers = []string{"nginx", "haproxy", "apache2", "httpd", "caddy", "varnishd"}

// offerPageTracker names a tracker for what probes cannot see: a server that accepts connections,
// and then hangs or answers with an error. init does not write it, because only the operator knows
// a page that must work.
func (cs *clusterSpec) offerPageTracker(m *Machine) {
	if cs.Target != targetLocal {
		return
	}
	for _, s := range cs.shares {
		if !s.lacksServerCheck() {
			continue
		}
		// A server may listen only at the virtual IP, but a standby without that would ask the owner.
		host, condition := "localhost", "let it listen on 127.0.0.1 too, and "
		if !cs.isLocalOnOwner() && !cs.keepsAddrsOffStandbys {
			host, condition = "", ""
		}
		if url := guessPageURL(m, s, host); url != "" {
			cs.addRemarkf(saruFileName, `a web server that hangs or answers 502 keeps its clients; to move them, %sadd a [[track]] with command = "curl -fsk %s", interval = "2s", fall = 3, rise = 3`, condition, url)
			return
		}
	}
}

func (s *shareSpec) lacksServerCheck() bool {
	return len(s.addrs) > 0 && !slices.ContainsFunc(s.trackers, func(t trackerSpec) bool { return t.isScript || t.watchesServer })
}

// guessPageURL returns "" if nothing suggests a web server, as on a database or a router. An empty host stands
// for the virtual IP that has the port.
func guessPageURL(m *Machine, s *shareSpec, host string) string {
	ports := listTCPPorts(s.listNamedServices())
	isInstalled := func(name string) bool { return m.findProgram(name).isExecutable }
	if !slices.ContainsFunc(s.addrs, virtualAddr.hasPort) && slices.ContainsFunc(webServers, isInstalled) {
		ports = []int{80}
	}
	for _, page := range webPages {
		if slices.Contains(ports, page.port) {
			return fmt.Sprintf(page.format, cmp.Or(host, s.formatHostWithPort(page.port)))
		}
	}
	return ""
}

// formatHostWithPort returns, as in a URL, the virtual IP that was given with a port, or else the first.
func (s *shareSpec) formatHostWithPort(port int) string {
	vip := s.addrs[max(0, slices.IndexFunc(s.addrs, func(v virtualAddr) bool { return int(v.port) == port }))]
	if vip.Is6() {
		return "[" + vip.Addr.String() + "]"
	}
	return vip.Addr.String()
}
