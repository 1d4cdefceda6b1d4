package ldirectord

import (
	"cmp"
	"strings"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// ignoredDirectives has the directives that have no counterpart, with the reason.
var ignoredDirectives = map[string]string{
	"logfile":        "checkd logs to syslog or the journal",
	"cleanstop":      "checkd always leaves the table when it stops",
	"readdquiescent": "a quiescent server is always part of the table",
	"execute":        "import the other configuration too",
	"monitorfile":    "use an alert that runs a program",
	"load":           "ldirectord ignores it too",
}

type reader struct {
	*settings.Report
	file     *settings.File
	global   section
	virtuals []*virtual
}

// Read adds the content of the file called name to f, and reports errors and remarks.
// Global settings that f already has stay as they are.
func Read(f *settings.File, name string, text []byte, report *settings.Report) {
	r := &reader{Report: report, file: f, global: section{}}
	r.scan(name, text)
	r.readGlobals()
	for _, v := range r.virtuals {
		r.readService(v)
	}
}

func (r *reader) readGlobals() {
	for _, name := range []string{"cleanstop", "fork", "quiescent", "readdquiescent"} {
		r.isYes(r.global[name])
	}
	for _, name := range []string{"checkcount", "checkinterval", "checktimeout", "failurecount", "negotiatetimeout"} {
		// The value is validated even if no service uses it.
		r.readSeconds(r.global[name], 1)
	}
	if d, ok := r.global["autoreload"]; ok && !r.isYes(d) {
		r.Remarkf(d.at, "autoreload=no is not taken: checkd rereads this file when it changes")
	}
	r.file.Supervised = r.isYes(r.global["supervised"])
	r.setGlobal("maintenance_dir", &r.file.Maintenance, r.global["maintenancedir"])
	r.setGlobal("mail.from", &r.file.Mail.From, r.global["emailalertfrom"])
	r.setGlobal("mail.server", &r.file.Mail.Server, r.global["smtp"])
	if d, ok := r.global["callback"]; ok {
		r.file.Alerts = append(r.file.Alerts, r.commandAlert(d, settings.OnReload))
	}
}

func (r *reader) setGlobal(key string, to *string, d directive) {
	switch {
	case d.value == "" || d.value == *to:
	case *to == "":
		*to = d.value
		r.file.Record(key, d.at)
	default:
		r.Remarkf(d.at, "%s is not taken: %s is already %q", d.name, key, *to)
	}
}

// inherited returns a virtual's own directive, or else the global one.
func (r *reader) inherited(v *virtual, name string) directive {
	return cmp.Or(v.directives[name], r.global[name])
}

func (r *reader) commandAlert(d directive, on ...string) *settings.Alert {
	r.WarnOfShell(d.at, d.value)
	return &settings.Alert{Origin: settings.Origin{Start: d.at}, Run: d.value, Convention: health.Ldirectord, On: on}
}

func (r *reader) readAlerts(v *virtual) (all []*settings.Alert) {
	if d := r.inherited(v, "fallbackcommand"); d.value != "" {
		all = append(all, r.commandAlert(d, settings.OnServiceDown, settings.OnServiceUp))
	}
	r.setGlobal("mail.server", &r.file.Mail.Server, v.directives["smtp"])
	every := config.Duration(r.readSeconds(r.inherited(v, "emailalertfreq"), 0))

	status := r.inherited(v, "emailalertstatus")
	wanted := status.value == ""
	for _, word := range splitList(strings.ToLower(status.value)) {
		switch r.readChoice(directive{status.at, status.name, word}, "all", "none", "starting", "running", "stopping", "reloading") {
		case "all", "running":
			wanted = true
		case "starting", "stopping", "reloading":
			r.Remarkf(status.at, "emailalertstatus=%s is not taken: only changes of health are mailed", word)
		}
	}
	if d := r.inherited(v, "emailalert"); d.value != "" && wanted {
		all = append(all, &settings.Alert{Origin: settings.Origin{Start: d.at}, Mail: splitList(d.value), Every: every})
	}
	return all
}
