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
	globalDefs, sslBlock *statement
	serverGroupsByName   map[string]*statement
	recipients           []string
}

// Read adds the virtual servers of the file called name to f, and reports errors and
// remarks. Lines that begin with "@" are compared with id.
func Read(f *settings.File, name string, text []byte, id string, files Files, report *settings.Report) {
	root := parseFile(name, text, id, files, report)
	if root == nil {
		return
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
	services := root.childrenNamed("virtual_server")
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
	if n := r.globalDefs.lastChild("notification_email_from"); n != nil && r.checkMailbox(n, r.readText(n)) {
		r.file.Mail.From = n.arg(0)
		r.file.RecordKeyLine("mail.from", n.at)
	}
	server := r.globalDefs.lastChild("smtp_server")
	if server.arg(0) == "" {
		// Without a server keepalived sends no mail.
		return
	}
	address := joinHostPort(server.arg(0), server.arg(1))
	host, _, err := settings.SplitPort(address)
	if ip, _ := netip.ParseAddr(host); err != nil || !ip.IsValid() && !mailHostPattern.MatchString(host) {
		r.Remarkf(server.at, "smtp_server %q is not taken: it is no host, so keepalived sent no mail either", address)
		return
	}
	r.file.Mail.Server = address
	r.file.RecordKeyLine("mail.server", server.at)
	list := r.globalDefs.lastChild("notification_email")
	r.recipients = slices.DeleteFunc(readRecipients(r.globalDefs), func(to string) bool { return !r.checkMailbox(list, to) })
}

// checkMailbox reports whether a value of n is a mail address, and makes a remark if it is not.
func (r *reader) checkMailbox(n *statement, text string) bool {
	isValid := text == "" || mail.IsMailbox(text)
	if !isValid {
		r.Remarkf(n.at, "%s: %q is not taken, because it is no mail address", n.name, text)
	}
	return isValid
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
	addMail := func(server string, on ...string) {
		r.CountValues(virtual.at, len(r.recipients))
		origin := settings.SectionOrigin{Start: r.globalDefs.lastChild("notification_email").at}
		all = append(all, &settings.Alert{SectionOrigin: origin, Recipients: r.recipients, Server: server, Events: on})
	}
	run := func(n *statement, server, on string) {
		if n != nil {
			r.RemarkOnShellSyntax(n.at, n.arg(0))
			user := r.readUser(n, 1)
			r.remarkOnScriptSecurity(n, user)
			all = append(all, &settings.Alert{
				SectionOrigin: settings.SectionOrigin{Start: n.at}, Command: n.arg(0), CallingConvention: health.Keepalived,
				User: user, Server: server, Events: []string{on},
			})
		}
	}
	run(virtual.firstChild("quorum_down"), "", settings.EventServiceDown)
	run(virtual.firstChild("quorum_up"), "", settings.EventServiceUp)
	if r.wantsMail(virtual, false) {
		addMail("", settings.EventServiceDown, settings.EventServiceUp)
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
		addMail(server, settings.EventServerDown, settings.EventServerUp)
	}
	return all
}

// remarkOnScriptSecurity names a script that keepalived may have refused to run. Only "saru init"
// decides that, because it depends on the director's users and files. keepalived's
// check_script_secure does not ask who can change the script of another user and group than root.
func (r *reader) remarkOnScriptSecurity(n *statement, user string) {
	hasRootsRights := user == "" || slices.Contains(strings.Split(user, ":"), "root")
	if hasRootsRights && !r.file.ReplacesVRRP && r.globalDefs.lastChild("enable_script_security") != nil {
		r.Remarkf(n.at, "checkd runs this script even if enable_script_security made keepalived leave it out, and then as root; see that it is safe and works")
	}
}

// readUser returns the user and group in the arguments of n from i on, or else the global ones.
func (r *reader) readUser(n *statement, i int) string {
	if n.arg(i) == "" {
		n, i = r.globalDefs.lastChild("script_user"), 0
	}
	return strings.TrimSuffix(n.arg(i)+":"+n.arg(i+1), ":")
}
