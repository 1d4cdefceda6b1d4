// Package preflight compares checkd's configuration with this machine, for 'checkd check' and
// 'saru check'.
package preflight

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/checkspec"
	"saru/internal/check/shortage"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/writer"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/interdaemon/families"
	"saru/ipvs"
)

// DialIPVS connects to IPVS. Its error has the remedy.
func DialIPVS() (*ipvs.Client, error) {
	c, err := ipvs.Dial()
	if err != nil {
		return nil, config.NotReadyf("this kernel has no IPVS: %w; load the module ip_vs", err)
	}
	return c, nil
}

// CheckFamilies returns an error if the kernel would refuse a real server, because a sync thread runs.
func CheckFamilies(services []health.Service) error {
	if err := families.RefuseMixed(services); err != nil && hasSyncThread() {
		return err
	}
	return nil
}

// hasSyncThread returns false if IPVS cannot be read, which the writer reports.
func hasSyncThread() bool {
	c, err := ipvs.Dial()
	if err != nil {
		return false
	}
	defer c.Close()
	threads, _ := c.Daemons()
	return len(threads) > 0
}

// CompareWithKernel lists how a configuration fits the kernel. An error
// means that checkd could not run. It changes nothing.
func CompareWithKernel(l *checklist.List, s *settings.Settings) error {
	l.Detailf("configuration", "good: %s, %s", printable.Count(len(s.Services), "service", "services"), printable.Count(len(s.Probes), "check", "checks"))
	warnOfSecretFiles(l, s.Probes)
	noteHarmfulChecks(l, s.Probes)
	noteDefaultVerification(l, s.Probes)
	c, err := DialIPVS()
	if err != nil {
		return err
	}
	defer c.Close()
	w := writer.New(c)
	if err := w.ReadServices(); err != nil {
		return err
	}
	adopted := 0
	for _, want := range s.Table(health.Assume(health.Up), time.Now()) {
		if err := w.ReadServers(want.ID, time.Now()); err != nil {
			return err
		}
		if problem := writer.DescribeServersWithoutBuckets(&want); problem != "" {
			l.Warnf("warning", "%s", problem)
		}
		have, exists := w.Service(want.ID)
		if !exists {
			continue
		}
		adopted++
		for _, change := range describeChanges(&have, &want) {
			l.Notef("change", "%s %s", want.ID.Label(), change)
		}
	}
	l.Detailf("IPVS", "yes: %s to adopt, %d to add, %s",
		printable.Count(adopted, "service", "services"), len(s.Services)-adopted, printable.Count(w.ServiceCount()-adopted, "other", "others"))
	for _, advice := range shortage.NeighbourTableWarnings(ServerAddresses(&s.Config)) {
		l.Warnf("warning", "%s", advice)
	}
	return CheckFamilies(s.Services)
}

// warnOfSecretFiles names the checks that could not run for lack of a secret. That is no
// error: the file may come later, or the daemon may have more rights than this command.
func warnOfSecretFiles(l *checklist.List, checks []*health.TargetCheck) {
	seen := map[string]bool{}
	for _, p := range checks {
		if seen[p.Check.Name] {
			continue
		}
		seen[p.Check.Name] = true
		if _, err := checkspec.WithSecrets(p.Check, config.ReadSecret); err != nil {
			l.Warnf("warning", "check %s cannot run: %v", p.Check.Name, err)
		}
	}
}

// noteDefaultVerification names the checks that verify their servers although they say nothing of
// certificates.
func noteDefaultVerification(l *checklist.List, checks []*health.TargetCheck) {
	seen := map[string]bool{}
	for _, p := range checks {
		if seen[p.Check.Name] {
			continue
		}
		seen[p.Check.Name] = true
		t := checkspec.TLSOf(p.Check)
		if hasOwnCA := t != nil && t.CA != ""; !hasOwnCA && checkspec.VerifiesByDefault(p.Check) {
			l.Notef("advice", "check %s may send a secret, so it runs only where this machine's authorities verify the certificate; 'checkd check --probe' tries that", p.Check.Name)
		}
	}
}

// describeChanges describes what a start of checkd would do to a service in the kernel.
// Servers that are missing there or have weight 0 may simply have failed.
func describeChanges(have *writer.Service, want *health.Entry) (all []string) {
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	// While a server has weight 0, checkd sets the flag sh-fallback or mh-fallback on a
	// service with the scheduler sh or mh. So that flag in the kernel is not reported as a
	// change.
	flagged := want.Virtual
	if want.RefusesAtWeightZero() && slices.ContainsFunc(have.Servers, func(s writer.Server) bool { return s.Weight == 0 }) {
		flagged.Flags |= health.Flag1
	}
	want = new(writer.PreviewKernelEntry(want))
	if have.Virtual != want.Virtual && have.Virtual != flagged {
		add("gets another scheduler, persistence or flags")
	}
	if have.HasServersOutOfOrder() {
		add("gets its servers in the order of their addresses, which hashes new clients to other servers")
	}
	for _, server := range have.Servers {
		switch row, listed := want.Row(server.Addr); {
		case !listed:
			add("loses %v, which is not configured", server.Addr)
		case row.Forward != server.Forward:
			add("forwards to %v by %v, not %v", server.Addr, row.Forward, server.Forward)
		case row.Tunnel != server.Tunnel || row.Upper != server.Upper || row.Lower != server.Lower:
			add("gives %v another tunnel or other thresholds", server.Addr)
		case row.Weight != server.Weight && server.Weight > 0 && row.Reason != health.Standby && row.Reason != health.NotPrimary:
			add("gives %v weight %d, not %d", server.Addr, row.Weight, server.Weight)
		}
	}
	return all
}

// ServerAddresses returns the real servers and the checks' targets, each once.
func ServerAddresses(c *health.Config) []netip.Addr {
	var all []netip.Addr
	for i := range c.Services {
		for _, server := range c.Services[i].Servers {
			all = append(all, server.Addr.Addr())
		}
	}
	for _, p := range c.Probes {
		all = append(all, p.Target.Addr())
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Clone(slices.Compact(all))
}

// IsPathCheck reports whether p tries the path of the clients' packets.
func IsPathCheck(p *health.TargetCheck) bool {
	_, is := p.Check.Protocol.(*health.Path)
	return is
}
