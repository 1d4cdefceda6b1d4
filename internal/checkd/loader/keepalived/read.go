package keepalived

import (
	"cmp"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/mail"
)

type reader struct {
	*settings.Report
	file                 *settings.File
	globalDefs, sslBlock *Statement
	serverGroupsByName   map[string]*Statement
	recipients           []string
	host                 Host
	scriptRules          ScriptRules
	// rightsByScript is keyed by the program and the named user. Thousands of servers may have one script.
	rightsByScript map[[2]string]ScriptRights
}

// Read adds the virtual servers of the file called name to f, and reports errors and
// remarks. Lines that begin with "@" are compared with id.
func Read(f *settings.File, name string, text []byte, id string, files Files, host Host, report *settings.Report) {
	root := Parse(name, text, id, files, report)
	if root == nil {
		return
	}
	r := &reader{
		Report: report, file: f, globalDefs: new(Statement), sslBlock: root.LastChild("SSL"), serverGroupsByName: map[string]*Statement{},
		host: host, scriptRules: ReadScriptRules(root), rightsByScript: map[[2]string]ScriptRights{},
	}
	for _, n := range root.ChildrenNamed("global_defs") {
		r.globalDefs.Children = append(r.globalDefs.Children, n.Children...)
	}
	for _, n := range root.Children {
		if n.Name == "virtual_server_group" {
			r.serverGroupsByName[n.Arg(0)] = n
		}
	}
	services := root.ChildrenNamed("virtual_server")
	if len(services) > 0 {
		r.readMail()
	}
	r.readTimeouts(len(services) > 0)
	for _, n := range services {
		r.readService(n)
		if r.HasExceededLimit() {
			return
		}
	}
	r.remarkOnKeywords(root)
}

var mailHostPattern = regexp.MustCompile(`^[\w.-]*[A-Za-z][\w-]*\.?$`)

// readMail leaves out what cannot work, such as a template's placeholders. keepalived runs with them too.
func (r *reader) readMail() {
	if n := r.globalDefs.LastChild("notification_email_from"); n != nil && r.checkMailbox(n, r.readText(n)) {
		r.file.Mail.From = n.Arg(0)
		r.file.RecordKeyLine("mail.from", n.At)
	}
	server := r.globalDefs.LastChild("smtp_server")
	if server.Arg(0) == "" {
		// Without a server keepalived sends no mail.
		return
	}
	address := JoinHostPort(server.Arg(0), server.Arg(1))
	host, _, err := settings.SplitPort(address)
	if ip, _ := netip.ParseAddr(host); err != nil || !ip.IsValid() && !mailHostPattern.MatchString(host) {
		r.Remarkf(server.At, "smtp_server %q is not taken: it is no host, so keepalived sent no mail either", address)
		return
	}
	r.file.Mail.Server = address
	r.file.RecordKeyLine("mail.server", server.At)
	list := r.globalDefs.LastChild("notification_email")
	r.recipients = slices.DeleteFunc(ReadRecipients(r.globalDefs), func(to string) bool { return !r.checkMailbox(list, to) })
}

// checkMailbox reports whether a value of n is a mail address, and makes a remark if it is not.
func (r *reader) checkMailbox(n *Statement, text string) bool {
	isValid := text == "" || mail.IsMailbox(text)
	if !isValid {
		r.Remarkf(n.At, "%s: %q is not taken, because it is no mail address", n.Name, text)
	}
	return isValid
}

// wantsMail reports whether changes of a virtual or real server are mailed.
func (r *reader) wantsMail(n *Statement, otherwise bool) bool {
	if len(r.recipients) == 0 {
		return false
	}
	if set := cmp.Or(n.LastChild("smtp_alert"), r.globalDefs.LastChild("smtp_alert_checker"), r.globalDefs.LastChild("smtp_alert")); set != nil {
		return r.isEnabled(set)
	}
	return otherwise
}

func (r *reader) readAlerts(virtual *Statement, reals []*Statement) (all []*settings.Alert) {
	addMail := func(server string, on ...string) {
		r.CountValues(virtual.At, len(r.recipients))
		origin := settings.SectionOrigin{Start: r.globalDefs.LastChild("notification_email").At}
		all = append(all, &settings.Alert{SectionOrigin: origin, Recipients: r.recipients, Server: server, Events: on})
	}
	run := func(n *Statement, server, on string) {
		if n == nil {
			return
		}
		if user, runs := r.decideScriptUser(n, r.readUser(n, 1)); runs {
			r.RemarkOnShellSyntax(n.At, n.Arg(0))
			all = append(all, &settings.Alert{
				Start: n.At, Command: n.Arg(0), CallingConvention: health.Keepalived,
				User: user, Server: server, Events: []string{on},
			})
		}
	}
	run(virtual.FirstChild("quorum_down"), "", settings.EventServiceDown)
	run(virtual.FirstChild("quorum_up"), "", settings.EventServiceUp)
	if r.wantsMail(virtual, false) {
		addMail("", settings.EventServiceDown, settings.EventServiceUp)
	}
	var mailed []string
	for _, n := range reals {
		// Only NAT keeps the server's port in the table.
		server := n.Arg(0)
		if r.readForward(n.findInherited("lvs_method", "lb_kind")) == "nat" {
			server = JoinHostPort(server, n.Arg(1))
		}
		run(n.FirstChild("notify_down"), server, settings.EventServerDown)
		run(n.FirstChild("notify_up"), server, settings.EventServerUp)
		if r.wantsMail(n, true) {
			mailed = append(mailed, server)
		}
	}
	if len(mailed) == len(reals) {
		mailed = []string{""}
	}
	for _, server := range mailed {
		addMail(server, settings.EventServerDown, settings.EventServerUp)
	}
	return all
}

// decideScriptUser returns the user of the script that n names. A conversion leaves out a script that
// keepalived has refused. A daemon keeps it, because its server would otherwise count as up; package program
// decides whether root may run it. A script whose named user is unknown always stays: it cannot run here, and
// this director then follows the verdicts of those that have the user.
func (r *reader) decideScriptUser(n *Statement, namedUser string) (user string, runs bool) {
	words, err := health.SplitCommand(n.Arg(0))
	if err != nil {
		// The validation reports the line.
		return namedUser, true
	}
	script := [2]string{words[0], namedUser}
	rights, isKnown := r.rightsByScript[script]
	if !isKnown {
		rights = r.scriptRules.Decide(r.host, words[0], namedUser)
		r.rightsByScript[script] = rights
	}
	if rights.Task != "" {
		r.Taskf(n.At, "%s", rights.Task)
	}
	if rights.Refusal == "" || rights.IsNamedUserUnknown {
		return rights.User, true
	}
	if !r.file.IsImporting {
		r.Taskf(n.At, "keepalived would not run %s: %s; checkd tries it as %s until you %s and reload checkd", n.Name, rights.Refusal, cmp.Or(namedUser, "root"), rights.Remedy)
		return namedUser, true
	}
	r.Taskf(n.At, "%s is not taken: %s; to run it, %s and convert again", n.Name, rights.Refusal, rights.Remedy)
	return "", false
}

// readUser returns the user and group in the arguments of n from i on, or else the global ones.
func (r *reader) readUser(n *Statement, i int) string {
	if n.Arg(i) == "" {
		n, i = r.globalDefs.LastChild("script_user"), 0
	}
	return strings.TrimSuffix(n.Arg(i)+":"+n.Arg(i+1), ":")
}

// ReadRecipients returns the addresses of notification_email in a block global_defs.
func ReadRecipients(globals *Statement) (all []string) {
	for _, list := range globals.ChildrenNamed("notification_email") {
		all = append(all, list.Args...)
		for _, n := range list.Children {
			n.isUsed = true
			all = append(append(all, n.Name), n.Args...)
		}
	}
	// People separate the addresses as in a mail's header.
	for i, to := range all {
		all[i] = strings.TrimRight(to, ",;")
	}
	return slices.DeleteFunc(all, func(to string) bool { return to == "" })
}
