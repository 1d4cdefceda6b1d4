package setup

import "slices"

// webPages has the usual ports of web servers. Those with TLS come first, because the others often only redirect.
var webPages = []struct {
	port int
	url  string
}{
	{443, "https://localhost/"},
	{8443, "https://localhost:8443/"},
	{80, "http://localhost/"},
	{8080, "http://localhost:8080/"},
	{8000, "http://localhost:8000/"},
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
		if url := guessPageURL(m, s); url != "" && s.lacksServerCheck() {
			cs.addRemarkf(saruFileName, `a web server that hangs or answers 502 keeps its clients; to move them, add a [[track]] with command = "curl -fsk %s", interval = "2s", fall = 3, rise = 3`, url)
			return
		}
	}
}

func (s *shareSpec) lacksServerCheck() bool {
	return len(s.addrs) > 0 && !slices.ContainsFunc(s.trackers, func(t trackerSpec) bool { return t.isScript || t.watchesServer })
}

// guessPageURL returns "" if nothing suggests a web server, as on a database or a router.
func guessPageURL(m *Machine, s *shareSpec) string {
	ports := listTCPPorts(s.listNamedServices())
	isInstalled := func(name string) bool { return m.findProgram(name).isExecutable }
	if !slices.ContainsFunc(s.addrs, virtualAddr.hasPort) && slices.ContainsFunc(webServers, isInstalled) {
		ports = []int{80}
	}
	for _, page := range webPages {
		if slices.Contains(ports, page.port) {
			return page.url
		}
	}
	return ""
}
