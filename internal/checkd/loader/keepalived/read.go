package keepalived

import (
	"cmp"
	"strings"
	"unicode"

	"saru/health"
	"saru/internal/checkd/settings"
)

// ignoredStatements has the reason for some of the statements that have no counterpart.
var ignoredStatements = map[string]string{
	"alpha":                "a new server always waits for its first check",
	"warmup":               "a new server always waits for its first check",
	"omega":                `use an alert with on = "stop"`,
	"delay_before_retry":   "retries follow at the check's interval, so consider a shorter one",
	"ha_suspend":           "all directors are active",
	"enable_sni":           "the virtual host is always the server name",
	"nat_mask":             "keepalived ignores it too",
	"virtual_server_group": "no virtual server uses it",
	"vrrp_instance":        "virtual addresses belong in saru.toml",
	"BFD_CHECK":            "the server counts as up unless another check fails",
	"FILE_CHECK":           "the server counts as up unless another check fails",
}

type reader struct {
	*settings.Report
	file                 *settings.File
	globalDefs, sslBlock *statement
	serverGroupsByName   map[string]*statement
	recipients           []string
}

// Read adds the virtual servers of the file called name to f, and reports errors and
// remarks. Lines that begin with "@" are compared with id.
func Read(f *settings.File, name string, text []byte, id string, files Files, report *settings.Report) {
	root := new(statement)
	p := preprocessor{treeBuilder: &treeBuilder{report, root}, configID: id, files: files, parameters: map[string]string{"_INSTANCE": id}}
	if p.processFile(name, text, 0); p.hasExceededLimits {
		return
	}
	if p.openBlock != root {
		report.Errorf(p.openBlock.at, `%s lacks its "}"`, p.openBlock.name)
	}
	r := &reader{Report: report, file: f, globalDefs: new(statement), sslBlock: root.lastChild("SSL"), serverGroupsByName: map[string]*statement{}}
	for _, n := range root.childrenNamed("global_defs") {
		r.globalDefs.children = append(r.globalDefs.children, n.children...)
	}
	for _, n := range root.children {
		if n.name == "virtual_server_group" {
			r.serverGroupsByName[n.arg(0)] = n
		}
	}
	r.readMail()
	for _, n := range r.childBlocks(root, "virtual_server") {
		r.readService(n)
	}
	r.reportUnused(root)
}

// reportUnused reports the unused statements. It omits their arguments, which may be secret.
func (r *reader) reportUnused(n *statement) {
	for _, child := range n.children {
		switch {
		case child.isUsed:
			r.reportUnused(child)
		case strings.ContainsFunc(child.name, unicode.IsControl):
			r.Errorf(child.at, "%q contains a control character", child.name)
		case child.name == "local_address_group" || child.name == "laddr_group_name" || child.name == "syn_proxy":
			r.Errorf(child.at, "%s belongs to DPVS; Linux IPVS does not have it", child.name)
		case child.name == "virtual_server" || child.name == "real_server":
			r.Errorf(child.at, "%s is in the wrong block; check the braces above", child.name)
		default:
			r.Remarkf(child.at, "%s is not taken: %s", child.name, cmp.Or(ignoredStatements[child.name], "it has no meaning for checkd in this place"))
		}
	}
}

func (r *reader) readMail() {
	if n := r.globalDefs.lastChild("notification_email_from"); n != nil {
		r.file.Mail.From = r.readText(n)
		r.file.RecordKeyLine("mail.from", n.at)
	}
	server := r.globalDefs.lastChild("smtp_server")
	if server == nil {
		// Without a server keepalived sends no mail.
		return
	}
	r.file.Mail.Server = joinHostPort(server.arg(0), server.arg(1))
	r.file.RecordKeyLine("mail.server", server.at)
	for _, list := range r.globalDefs.childrenNamed("notification_email") {
		r.recipients = append(r.recipients, list.args...)
		for _, n := range list.children {
			n.isUsed, r.recipients = true, append(append(r.recipients, n.name), n.args...)
		}
	}
}

// wantsMail reports whether changes of a virtual or real server are mailed.
func (r *reader) wantsMail(n *statement, otherwise bool) bool {
	if len(r.recipients) == 0 {
		return false
	}
	if set := cmp.Or(n.lastChild("smtp_alert"), r.globalDefs.lastChild("smtp_alert_checker"), r.globalDefs.lastChild("smtp_alert")); set != nil {
		return r.isEnabled(set)
	}
	return otherwise
}

func (r *reader) readAlerts(virtual *statement, reals []*statement) (all []*settings.Alert) {
	mail := func(server string, on ...string) {
		origin := settings.SectionOrigin{Start: r.globalDefs.lastChild("notification_email").at}
		all = append(all, &settings.Alert{SectionOrigin: origin, Recipients: r.recipients, Server: server, Events: on})
	}
	run := func(n *statement, server, on string) {
		if n != nil {
			r.RemarkOnShellSyntax(n.at, n.arg(0))
			all = append(all, &settings.Alert{
				SectionOrigin: settings.SectionOrigin{Start: n.at}, Command: n.arg(0), CallingConvention: health.Keepalived,
				User: r.readUser(n, 1), Server: server, Events: []string{on},
			})
		}
	}
	run(virtual.firstChild("quorum_down"), "", settings.EventServiceDown)
	run(virtual.firstChild("quorum_up"), "", settings.EventServiceUp)
	if r.wantsMail(virtual, false) {
		mail("", settings.EventServiceDown, settings.EventServiceUp)
	}
	var mailed []string
	for _, n := range reals {
		// Only NAT keeps the server's port in the table.
		server := n.arg(0)
		if r.readForward(n.findInherited("lvs_method", "lb_kind")) == "nat" {
			server = joinHostPort(server, n.arg(1))
		}
		run(n.firstChild("notify_down"), server, settings.EventServerDown)
		run(n.firstChild("notify_up"), server, settings.EventServerUp)
		if r.wantsMail(n, true) {
			mailed = append(mailed, server)
		}
	}
	if len(mailed) == len(reals) {
		mailed = []string{""}
	}
	for _, server := range mailed {
		mail(server, settings.EventServerDown, settings.EventServerUp)
	}
	return all
}

// readUser returns the user and group in the arguments of n from i on, or else the global ones.
func (r *reader) readUser(n *statement, i int) string {
	if n.arg(i) == "" {
		n, i = r.globalDefs.lastChild("script_user"), 0
	}
	return strings.TrimSuffix(n.arg(i)+":"+n.arg(i+1), ":")
}
