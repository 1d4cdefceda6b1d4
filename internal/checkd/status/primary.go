package status

import (
	"fmt"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/checkspec"
	"saru/internal/checkd/api"
	"saru/internal/checkd/settings"
)

// findPrimaryProblem returns the problem of a service that should have one primary, and has none or
// several. It returns nil for any other service.
func (rep *Reporter) findPrimaryProblem(e *health.Entry) *api.PrimaryProblem {
	if !e.HasOnePrimary {
		return nil
	}
	var primary netip.AddrPort
	var seconds []string
	for _, row := range e.Rows {
		switch {
		case row.Reason == health.SecondPrimary:
			seconds = append(seconds, settings.FormatServer(row.Addr))
		case row.IsPrimary && !row.Absent:
			primary = row.Addr
		}
	}
	p := &api.PrimaryProblem{Service: e.ID.Label(), FailsClients: !primary.IsValid()}
	name := settings.FormatServer(primary)
	others := printable.JoinAbbreviated(seconds)
	isUnchecked := func(r health.Row) bool { return r.Reason == health.Unchecked }
	switch {
	case !primary.IsValid() && rep.hasUnverifiedServer(e):
		p.Message = "no real server is known to be the primary, because the check cannot verify a certificate"
		p.Remedy = checkspec.UnverifiedRemedy
	case len(seconds) == 0 && (primary.IsValid() || slices.ContainsFunc(e.Rows, isUnchecked)):
		return nil
	case len(seconds) == 0:
		p.Message = "no real server is the primary"
		p.Remedy = "start the primary or promote a standby; if there is a primary, 'checkd status' shows why its check fails"
	case !primary.IsValid() && len(seconds) == 1:
		p.Message = fmt.Sprintf("%s gets no clients, because it was a primary beside another and may lack data", others)
		p.Remedy = "bring the other primary back; only if this one has the newest data, " + describeMove(others)
	case !primary.IsValid():
		p.Message = fmt.Sprintf("there are several primaries (%s), and none gets the clients", others)
		p.Remedy = "for the one with the newest data, " + describeMove("SERVER") + "; rebuild the rest as standbys"
	case rep.Node.OrdersFor(health.Member{Service: e.ID, Server: primary}).ForcedStatus == health.Up:
		p.Message = fmt.Sprintf("%s has the clients because it is forced up, but the primary's check passes on %s", name, others)
		p.Remedy = fmt.Sprintf("run 'checkd undrain %s', and leave only one primary running", name)
	default:
		p.Message = fmt.Sprintf("there are several primaries: %s keeps the clients, but the check also passes on %s", name, others)
		p.Remedy = fmt.Sprintf("rebuild %s as a standby; only if it has the newest data, %s", seconds[0], describeMove(seconds[0]))
	}
	return p
}

func (rep *Reporter) hasUnverifiedServer(e *health.Entry) bool {
	unverified := rep.Node.Status().UnverifiedServers.Addrs
	return slices.ContainsFunc(e.Rows, func(r health.Row) bool { return slices.Contains(unverified, r.Addr.Addr()) })
}

// describeMove names the commands that give a server the clients, and leave later switchovers to
// the checks.
func describeMove(server string) string {
	return fmt.Sprintf("run 'checkd force up %s' and then 'checkd undrain %[1]s'", server)
}
