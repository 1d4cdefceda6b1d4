package loader

import (
	"slices"

	"saru/health"
	"saru/internal/checkd/settings"
)

// RemarkOnGeneralRules names the rules of checkd that the old programs lacked, and that no keyword
// of a converted file shows. services are the validated services of f.
func RemarkOnGeneralRules(f *settings.File, services []health.Service, at settings.FileLine, report *settings.Report) {
	if slices.ContainsFunc(services, hasChecks) {
		report.Remarkf(at, "a lone director takes out at most half of a service in %v, and a failed last server only if there is a fallback", health.GuardWindow)
	}
	const remedy = "set end_connections = true to cut them off, or primary = true for a database"
	if slices.ContainsFunc(services, keepsFailedNATServer) {
		report.Remarkf(at, "under NAT, open connections now stay on a failed server; %s", remedy)
	}
	if slices.ContainsFunc(services, keepsIdleFallback) {
		report.Remarkf(at, "open connections now stay on the fallback when a real server returns; %s", remedy)
	}
	alerts := listAlerts(f)
	if i := slices.IndexFunc(alerts, func(a *settings.Alert) bool { return a.Command != "" }); i >= 0 {
		report.Remarkf(alerts[i].Start, "scripts like this one are now killed after %v; let a slow one work in the background", settings.AlertTimeout)
	}
}

func listAlerts(f *settings.File) []*settings.Alert {
	alerts := slices.Clone(f.Alerts)
	for _, service := range f.Services {
		alerts = append(alerts, service.Alerts...)
	}
	return alerts
}

func hasChecks(s health.Service) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool { return len(server.Probes) > 0 })
}

// keepsUnusedServers reports whether a check can leave a server in IPVS with weight 0. UDP and
// SCTP make checkd delete the server, as the old programs did.
func keepsUnusedServers(s health.Service) bool {
	mayCarryTCP := s.ID.Protocol == "tcp" || s.ID.Mark != 0
	return mayCarryTCP && hasChecks(s) && !s.EndsConnections
}

func keepsFailedNATServer(s health.Service) bool {
	staysUnasked := func(server health.Server) bool { return !server.Quiesce && !server.Removable() }
	return keepsUnusedServers(s) && slices.ContainsFunc(s.Servers, staysUnasked)
}

func keepsIdleFallback(s health.Service) bool {
	// Connections to the director itself outlived the fallback's deletion under keepalived too.
	return keepsUnusedServers(s) && s.Fallback != nil && !s.Fallback.Addr.Addr().IsLoopback()
}
