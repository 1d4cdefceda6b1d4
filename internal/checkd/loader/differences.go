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
	alerts := slices.Clone(f.Alerts)
	for _, service := range f.Services {
		alerts = append(alerts, service.Alerts...)
	}
	if i := slices.IndexFunc(alerts, func(a *settings.Alert) bool { return a.Command != "" }); i >= 0 {
		report.Remarkf(alerts[i].Start, "scripts like this one are now killed after %v; let a slow one work in the background", settings.AlertTimeout)
	}
}

func hasChecks(s health.Service) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool { return len(server.Probes) > 0 })
}
