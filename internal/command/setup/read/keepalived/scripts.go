package keepalived

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	keepalivedconf "saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/daemon/program"
)

// convertNotifications reports whether it has left out a script that needs a repair.
func (c *converter) convertNotifications(from *vrrp.Group, g *spec.Group) (awaitsRepair bool) {
	for _, n := range from.Notifications {
		user, ok := c.findScriptUser(n.Command, n.Keyword)
		if !ok {
			continue
		}
		if !c.CheckStart(n.Command, n.Keyword, false) {
			awaitsRepair = true
			continue
		}
		c.RequireProgram(n.At, n.Words[0])
		scripts := c.ReadScripts(n.At, n.Words)
		c.remarkOnVirtualInterfaces(n.At, scripts)
		priority := 0
		if i := slices.IndexFunc(from.Instances, func(in *vrrp.Instance) bool { return in.Name == n.Owner }); i >= 0 && !n.IsOfSyncGroup {
			priority = from.Instances[i].HealthyPriority
			if n.Keyword == "notify" && len(c.Partners) == 0 && mayReadPriority(scripts[0], n.Words) {
				c.Remarkf(n.At, "the priority, keepalived's fourth argument, is now always %d, also on the other directors", priority)
			}
			if priority == vrrp.OwnerPriority && (n.Keyword == "notify" || n.Keyword == "notify_backup") {
				c.Remarkf(n.At, "this script now runs for BACKUP at each start, which keepalived left out at priority 255")
			}
		}
		c.RemarkOnUseOfKeepalived(n.At, scripts, "; to give the addresses away, call 'saru drain'")
		c.remarkOnShellSyntax(n.Command)
		g.Scripts = append(g.Scripts, spec.RoleScript{At: n.At, Keyword: n.Keyword, Command: script.FormatCommand(n.Words), User: user, Instance: n.Owner, IsSyncGroup: n.IsOfSyncGroup, Priority: priority})
	}
	return awaitsRepair
}

var laterArgumentPattern = regexp.MustCompile(`\$\{?[4-9@*]|\bshift\b`)

// mayReadPriority reports false if a notify command runs a shell script that does not look at its
// last argument.
func mayReadPriority(file script.Text, words []string) bool {
	_, _, isShellScript := script.FindShell(file, words)
	return file.Path == "" || !isShellScript || laterArgumentPattern.MatchString(file.Text)
}

// convertCheckCommand returns the command for a vrrp_script.
func (c *converter) convertCheckCommand(t *vrrp.Tracker) string {
	at, words := t.Script.At, t.Script.Words
	// This is the one word that keepalived gives to a shell unquoted. It needs bash's /dev/tcp.
	if line := words[0]; strings.HasPrefix(line, "</") {
		if len(words) > 1 {
			line += " " + script.JoinWords(words[1:])
			c.Taskf(at, `the words after the redirection are a program and its arguments, as under keepalived 2, so the check may always fail; remove them, or write "bash -c '...'"`)
		}
		return script.JoinWords([]string{"/bin/bash", "-c", line})
	}
	c.remarkOnShellSyntax(t.Script)
	if p := c.Machine.FindProgram(words[0]); !p.IsExecutable {
		// A failing tracker could keep all directors from serving. Another director may have the program,
		// and so may a container in which keepalived runs.
		if p.Text != "" || p.IsBinary {
			c.Taskf(at, "%s is not executable, so the tracker has no effect; to use it, run 'chmod +x %[1]s' on all directors, and convert again with --force", p.Path)
		} else {
			c.Taskf(at, "%s is missing here or not executable, so it was not seen; install it on all directors and convert again with --force, or the tracker has no effect", program.NameForLog(words[0]))
		}
		if t.Weight > 0 && !t.IsReversed {
			c.Remarkf(at, "%s now adds its weight also on a director that cannot run it, which may change the owner; install it on all directors or on none", t.Name)
		}
		status := "0"
		if t.IsReversed {
			status = "1"
		}
		return script.JoinWords([]string{"/bin/sh", "-c", `test -x "$(command -v ` + script.JoinWords(words[:1]) + `)" || exit ` + status + "; exec " + script.JoinWords(words)})
	}
	if t.Script.User == "" && script.AliveTestPattern.MatchString(strings.Join(words, " ")) {
		c.Detailf(at, "%s only tested that keepalived runs, so it always passes", t.Name)
		return "/bin/true"
	}
	scripts := c.ReadScripts(at, words)
	c.remarkOnVirtualInterfaces(at, scripts)
	if replaced, ok := script.ReplaceStopsOfKeepalived(scripts, words, t.Weight != 0); ok && !t.IsReversed {
		c.Remarkf(at, "%s stops keepalived to force a failover; saru lets it fail in that place instead, and goes on running it; "+
			"so the director returns once it passes; to keep the addresses away, set share.failback = false", scripts[0].Path)
		c.stopsKeepalived[t.Name] = true
		return script.JoinWords(replaced)
	}
	c.RemarkOnUseOfKeepalived(at, scripts, "; to force a failover, exit with status 1")
	return script.FormatCommand(words)
}

// findScriptUser returns the user of a command, or "" for root. It reports false, with a task,
// if keepalived would refuse the command on this machine. In a container it may have run all the same.
func (c *converter) findScriptUser(command vrrp.Command, what string) (user string, ok bool) {
	if text := strings.Join(command.Words, " "); !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		c.Taskf(command.At, "%s is not taken: its command has bytes that TOML cannot hold; move it into a script", what)
		return "", false
	}
	rights := c.scriptRules.Decide(c.Machine.Host.Host, command.Words[0], command.User)
	if rights.Refusal != "" {
		cause, remedy := rights.Refusal, rights.Remedy+" and convert again with --force"
		switch {
		case !rights.IsNamedUserUnknown:
		case strings.ContainsAny(command.Words[0], "“”„‘’"):
			cause, remedy = "its quotes are typographic", "use plain quotes and convert again with --force"
		case strings.HasPrefix(what, "notify"):
			// The word may have been meant as an argument, such as a password.
			cause = "its user or group is unknown"
			remedy += ", or move the word after the command into its quotes if it is an argument"
		}
		c.Taskf(command.At, "%s is not taken: %s; to run it, %s", what, cause, remedy)
		return "", false
	}
	if rights.Task != "" {
		c.Taskf(command.At, "%s", rights.Task)
	}
	c.Machine.RemarkOnRefusal(&c.Report, command.At, command.Words, rights.User)
	if keepalivedconf.IsRoot(rights.User) {
		return "", true
	}
	return rights.User, true
}

var shellOperatorPattern = regexp.MustCompile("^(\\|\\|?|&&?|;|[12&]?>.*|<|\\$\\(.*|`.*)$")

func (c *converter) remarkOnShellSyntax(command vrrp.Command) {
	if i := slices.IndexFunc(command.Words, shellOperatorPattern.MatchString); i > 0 && !slices.Contains(command.Words[:i], "-c") {
		c.Remarkf(command.At, `no shell reads this command, as under keepalived 2, so its operators are plain arguments; keepalived 1 used a shell, and for that write "sh -c '...'"`)
	}
}

var interfaceNamePattern = regexp.MustCompile(`[\w.-]+`)

// remarkOnVirtualInterfaces adds a task for each script that names an interface of use_vmac or use_ipvlan.
func (c *converter) remarkOnVirtualInterfaces(at checks.FileLine, scripts []script.Text) {
	if len(c.parentOf) == 0 {
		return
	}
	for _, s := range scripts {
		switch name, line := c.findVirtualInterface(s); {
		case line == 0:
		case s.Path == "":
			c.Taskf(at, "this command names %s, an interface that only keepalived makes; replace it by %s in %s", name, c.parentOf[name], configdir.SaruFile)
		default:
			c.Taskf(at, "%s:%d names %s, an interface that only keepalived makes; replace it by %s when you switch", s.Path, line, name, c.parentOf[name])
		}
	}
}

// findVirtualInterface returns the first such interface in a script and its line, or line 0.
func (c *converter) findVirtualInterface(s script.Text) (name string, line int) {
	for i, text := range strings.Split(s.Text, "\n") {
		if strings.HasPrefix(strings.TrimSpace(text), "#") {
			continue
		}
		for _, word := range interfaceNamePattern.FindAllString(text, -1) {
			// The name may be a part of a sysctl's name.
			for _, name := range append(strings.Split(word, "."), word) {
				if c.parentOf[name] != "" {
					return name, i + 1
				}
			}
		}
	}
	return "", 0
}

func isRepeatedBy(n vrrp.Notification, in *vrrp.Instance) bool {
	return n.Keyword == "notify_master" && slices.Equal(n.Words, in.AfterSplit.Words)
}

func (c *converter) remarkOnScriptsAfterSplit(from *vrrp.Group) {
	for _, in := range from.Instances {
		isTaken := slices.ContainsFunc(from.Notifications, func(n vrrp.Notification) bool { return isRepeatedBy(n, in) })
		if len(in.AfterSplit.Words) > 0 && !isTaken {
			c.Taskf(in.AfterSplit.At, "notify_master_rx_lower_pri is not taken, because it is not the command of notify_master; "+
				"let share.notify.master call it when SARU_EVENT is repeat")
		}
	}
}

// remarkOnLostStop names what a tracker's stop of keepalived did, and its failure does not.
func (c *converter) remarkOnLostStop(t *vrrp.Tracker, notifications []vrrp.Notification) {
	role := "FAULT"
	if t.Weight != 0 {
		role = "BACKUP"
		c.Remarkf(t.At, `any failure of %s, or a run of over %v, now moves the addresses whatever its weight; `+
			`if it fails on all directors, they keep them, unless you set its effect = "close"`, t.Name, t.Timeout)
	}
	if t.Fall > 1 {
		c.Remarkf(t.At, "%s must now fail %d times in a row, while a stop acted at once; for that, set its fall = 1", t.Name, t.Fall)
	}
	if len(notifications) > 0 {
		c.Remarkf(t.At, "when %s makes the owner hand over, notify scripts now run not for STOP but for %s", t.Name, role)
	}
}
