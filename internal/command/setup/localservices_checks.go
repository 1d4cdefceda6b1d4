package setup

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/saru/settings"
)

// convertOwnCheck returns a tracker that makes a check of this director's server, with the check's
// timing, on whichever director it runs. It reports false if no tracker can.
func (cs *clusterSpec) convertOwnCheck(m *Machine, at checks.FileLine, p *health.TargetCheck) (spec trackerSpec, ok bool) {
	spec = trackerSpec{name: fmt.Sprint("port-", p.Target.Port()), watchesServer: true}
	hosts, isOwn := cs.nameOnAllDirectors(p.Target.Addr())
	switch protocol := p.Check.Protocol.(type) {
	case *health.Program:
		words, err := health.SplitCommand(protocol.Run)
		if err != nil || protocol.Load || protocol.Convention != health.Keepalived || strings.Contains(protocol.Run, p.Target.Addr().String()) {
			return spec, false
		}
		c := &vrrpConverter{importedConfig: cs.importedConfig, machine: m}
		c.inspectCheckProgram(at, protocol)
		c.remarkOnUseOfKeepalived(at, c.readScripts(at, words), "; to force a failover, exit with status 1")
		spec.addKey("command", formatCommand(words))
		spec.addKey("user", protocol.User)
		spec.needsDropIn = !worksInSandbox(words, protocol.User)
	case *health.HTTP:
		words := buildCurlCommand(m, p, protocol)
		if words == nil || !isOwn {
			return spec, false
		}
		cs.Remarkf(at, "curl now asks for the checked page on the loopback address, and takes any status below 400; all directors need curl")
		spec.addKey("command", formatCommand(words))
	default:
		if p.Check.Kind != "connect" || !isOwn {
			return spec, false
		}
		spec.addKey("connect", net.JoinHostPort(hosts, fmt.Sprint(p.Target.Port())))
	}
	addTime := func(key string, d time.Duration) { spec.addKey(key, max(d, settings.MinTrackTime).String()) }
	addTime("interval", p.Check.Interval)
	addTime("timeout", p.Check.Timeout)
	if p.Check.Fall > 1 {
		addTime("retry_interval", cmp.Or(p.Check.RetryInterval, p.Check.Interval))
		spec.addKey("fall", p.Check.Fall)
	}
	return spec, true
}

// checksForPrimary reports whether a health check asks a database whether it is the primary.
func (cs *clusterSpec) checksForPrimary(m *Machine, p *health.TargetCheck) bool {
	switch protocol := p.Check.Protocol.(type) {
	case *health.Program:
		words, _ := health.SplitCommand(protocol.Run) // A command that cannot be split has no words.
		c := &vrrpConverter{importedConfig: cs.importedConfig, machine: m}
		return slices.ContainsFunc(c.listStatements(words), primaryTestPattern.MatchString)
	case *health.HTTP:
		return primaryTestPattern.MatchString(fmt.Sprintf(":%d%s", p.Target.Port(), protocol.Path))
	}
	return false
}

// nameOnAllDirectors returns what stands for an own address in a file that all directors share.
func (cs *clusterSpec) nameOnAllDirectors(a netip.Addr) (text string, ok bool) {
	if a.IsLoopback() {
		return a.String(), true
	}
	i := slices.IndexFunc(cs.ownAddrs, func(own interfaceAddr) bool { return own.Addr() == a })
	if i < 0 || cs.ownAddrs[i].IsSingleIP() {
		return "", false
	}
	return cs.ownAddrs[i].Masked().String(), true
}

// buildCurlCommand returns nil unless curl is installed, and the check wants no more than success.
func buildCurlCommand(m *Machine, p *health.TargetCheck, h *health.HTTP) []string {
	wantsMore := h.MD5+h.Expect+h.Reject != "" || !slices.Contains([]string{"", "200", "200-299"}, h.Status)
	isWholeURL := h.Path != "" && h.Path[0] != '/'
	if wantsMore || isWholeURL || !m.findProgram("curl").isExecutable {
		return nil
	}
	host := "127.0.0.1"
	if p.Target.Addr().Is6() {
		host = "[::1]"
	}
	words := []string{"curl", "--silent", "--fail", "--insecure", "--globoff", "--noproxy", "*", "--output", "/dev/null"}
	if h.Host != "" {
		words = append(words, "--header", "Host: "+h.Host)
	}
	return append(words, fmt.Sprintf("%s://%s:%d%s", p.Check.Kind, host, p.Target.Port(), h.Path))
}
