// Package script finds what keeps the operator's scripts from working without keepalived, and makes
// the command lines that run them.
//
// What must hold: no further guess about the text of a script is added. An unknown case becomes a task.
package script

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/lists"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/spec"
	"saru/internal/daemon/program"
)

// An Inspector reads the scripts of an old configuration, and adds what it finds to that.
type Inspector struct {
	*spec.Source
	Machine *machine.Machine
}

// A Text is the text of a script, or of a command line if path is "".
type Text struct{ Path, Text string }

const interpreters = `(ba|da|z|k)?sh|python[0-9.]*|perl|ruby|php|node`

var (
	interpreterPattern = regexp.MustCompile(`^(` + interpreters + `)$`)
	launcherPattern    = regexp.MustCompile(`^(` + interpreters + `|sudo|env|timeout|nohup|flock)$`)
)

// ReadScripts returns the first script that a command runs, if there is one, and then its own line.
func (in Inspector) ReadScripts(at checks.FileLine, words []string) []Text {
	ownLine := Text{Text: strings.Join(words, " ")}
	names := words[:1]
	if launcherPattern.MatchString(filepath.Base(words[0])) {
		// The script may stand inside a line for a shell.
		names = strings.FieldsFunc(ownLine.Text, func(c rune) bool { return strings.ContainsRune(" \t;&|()", c) })
	}
	previous := ""
	for i, name := range names {
		// An interpreter's script need not be executable. Any other such path is a mere argument.
		isInterpreted := interpreterPattern.MatchString(filepath.Base(previous))
		if !strings.HasPrefix(name, "-") {
			previous = name
		}
		if i > 0 && !filepath.IsAbs(name) {
			continue
		}
		switch p := in.Machine.FindProgram(name); {
		case p.IsBinary, !p.IsExecutable && !isInterpreted:
		case p.Text == "":
			in.Remarkf(at, "%s was not seen, because it cannot be read here; it must not use keepalived, which will not run", program.NameForLog(name))
		default:
			if i > 0 && strings.HasSuffix(names[i-1], "sh") && strings.Contains(p.Text, "\r\n") {
				in.Taskf(at, "%s has CR LF line ends, so it may always fail; save it with LF", p.Path)
			}
			in.ScriptPaths = lists.AppendUnique(in.ScriptPaths, p.Path)
			return []Text{{p.Path, p.Text}, ownLine}
		}
	}
	return []Text{ownLine}
}

// ListStatements returns a command line and the statements of its scripts, in lower case.
func (in Inspector) ListStatements(words []string) (all []string) {
	text := ""
	// An interpreter may stand before the script.
	for i, word := range words[:min(len(words), 2)] {
		if i == 0 || strings.HasPrefix(word, "/") {
			text += in.Machine.FindProgram(word).Text + "\n"
		}
	}
	for line := range strings.Lines(strings.ToLower(strings.Join(words, " ") + "\n" + text)) {
		line, _, _ = strings.Cut(line, "#")
		for statement := range strings.SplitSeq(line, ";") {
			all = append(all, strings.TrimSpace(statement))
		}
	}
	return all
}

// RequireProgram adds a task if this machine cannot run a script.
func (in Inspector) RequireProgram(at checks.FileLine, name string) {
	if !in.Machine.FindProgram(name).IsExecutable {
		in.Taskf(at, "%s is missing here or not executable, so it was not seen; install it on all directors, and see that it does not use keepalived", program.NameForLog(name))
	}
}

// keepalivedUsePattern matches what controls keepalived, looks for it, or reads its files. A
// script that merely lives in /etc/keepalived, or logs under that name, goes on working.
var keepalivedUsePattern = regexp.MustCompile(`\b(systemctl|service|rc-service|supervisorctl|monit|docker|kill|killall|pkill|pidof|pgrep|ps|journalctl)\b.*[\s"'=]keepalived(\.service)?([\s"'` + "`" + `;|&),]|$)` +
	`|(init\.d|rc\.d|s?bin)/keepalived([^\w.-]|$)|keepalived\.(pid|conf|data|stats|json)\b|\bvrrp\.pid\b|=["']?keepalived(\.service)?["']?\s*$`)

// messagePattern matches a line that only prints or logs a text, and runs no other program than date.
var messagePattern = regexp.MustCompile("^(echo|printf|logger) ([^|;&`$\\\\]|\\$[^(]|\\\\.|&>|>&|(`|\\$\\()date[^`)|;&]*[`)])*$")

// accountPattern matches a line that only names the account with which a check logs in to a database.
var accountPattern = regexp.MustCompile(`(?i)^(export +)?\w*(user|username|pass|passwd|password|pwd)=["']?keepalived["']?$`)

func UsesKeepalived(line string) bool {
	return keepalivedUsePattern.MatchString(line) && !messagePattern.MatchString(line) && !accountPattern.MatchString(line)
}

// findUseOfKeepalived returns the number of the first line that needs keepalived to run, or 0.
func (s Text) findUseOfKeepalived() int {
	return 1 + slices.IndexFunc(strings.Split(s.Text, "\n"), func(line string) bool {
		line = strings.TrimSpace(line)
		return !strings.HasPrefix(line, "#") && UsesKeepalived(line)
	})
}

func (in Inspector) RemarkOnUseOfKeepalived(at checks.FileLine, scripts []Text, advice string) {
	for _, s := range scripts {
		switch line := s.findUseOfKeepalived(); {
		case line == 0:
		case s.Path == "":
			in.Taskf(at, "this command uses keepalived, which will not run, so change it in the new files%s", advice)
		default:
			task := spec.NewTaskf("", "%s:%d uses keepalived, which will not run, so change the script%s", s.Path, line, advice)
			in.Taskf(at, "%s", task.Text)
			in.ScriptTasks = lists.AppendUnique(in.ScriptTasks, task)
		}
	}
}

// PrimaryTestPattern matches the usual ways to ask PostgreSQL, Patroni, Redis, MongoDB and MySQL for their role.
var PrimaryTestPattern = regexp.MustCompile(`pg_is_in_recovery|:8008/(primary|master|leader|read-write)\b|role:master|\.ismaster\b|iswritableprimary|@@(global\.)?(super_)?read_only`)

// primaryArgumentPattern matches an argument by which a script with several modes is asked for the primary alone.
var primaryArgumentPattern = regexp.MustCompile(`(?i)^(--?|--?\w+=)?(writer?|master|primary|leader|rw|read-?write)$`)

// NoteCheckOfRole says what a tracker that asks for a database's role needs. words are its command, if it
// has one. A script's arguments may choose a mode that passes on both hosts, and primary = true
// would then keep the address from both.
func (in Inspector) NoteCheckOfRole(at checks.FileLine, name string, words []string) {
	if in.MayHaveModes(words) && !slices.ContainsFunc(words[1:], primaryArgumentPattern.MatchString) {
		in.Remarkf(at, "%s asks for the database's role, and its arguments may say which roles pass; saru reports a standby on which it fails; see trackers.md", name)
		return
	}
	in.Remarkf(at, "%s seems to pass only at the primary database, so saru would report each standby; if it fails on the replica, add primary = true to its [[track]]", name)
}

// MayHaveModes reports whether a command passes arguments to a script that has the question for the role.
func (in Inspector) MayHaveModes(words []string) bool {
	if len(words) == 0 || PrimaryTestPattern.MatchString(strings.ToLower(strings.Join(words, " "))) {
		return false
	}
	if launcherPattern.MatchString(filepath.Base(words[0])) {
		words = words[1:]
	}
	return len(words) > 1
}

// AsksForPrimary reports whether a command asks a database whether it is the primary.
func (in Inspector) AsksForPrimary(words []string) bool {
	return slices.ContainsFunc(in.ListStatements(words), PrimaryTestPattern.MatchString)
}

// InspectServiceScripts looks into the scripts of the virtual servers, which checkd runs.
func (in Inspector) InspectServiceScripts() {
	in.Machine.RemarkOnRefusedPrograms(&in.Report, in.CheckdConfig)
	for _, check := range in.CheckdConfig.Checks {
		if p := check.Program; p != nil && p.Convention == health.Keepalived {
			in.InspectCheckProgram(check.Start, p)
		}
	}
	for _, service := range in.CheckdConfig.Services {
		for _, alert := range service.Alerts {
			if words, err := health.SplitCommand(alert.Command); err == nil && alert.CallingConvention == health.Keepalived {
				if in.Machine.RequireUser(alert.User) != nil {
					in.Taskf(alert.Start, "this script's user or group is unknown here, so it does not run; add the user on all directors, or remove the alert from the new files")
				}
				in.RequireProgram(alert.Start, words[0])
				in.RemarkOnUseOfKeepalived(alert.Start, in.ReadScripts(alert.Start, words), "; to give the addresses away, call 'saru drain'")
			}
		}
	}
}

// InspectCheckProgram names a MISC_CHECK that cannot run. keepalived removes such a check, and so
// takes the server for healthy (misc_end_handler and check_misc_script_security in check_misc.c).
func (in Inspector) InspectCheckProgram(at checks.FileLine, p *health.Program) {
	words, err := health.SplitCommand(p.Run)
	if err != nil {
		return
	}
	const effect = "keepalived leaves such a check out, but now it never passes"
	switch script := in.Machine.FindProgram(words[0]); {
	case in.Machine.RequireUser(p.User) != nil:
		in.Taskf(at, "this check's user or group is unknown here; %s; add the user on all directors, or remove the check from the new files", effect)
	case !script.IsExecutable:
		in.Taskf(at, "%s is missing here or not executable; %s; install it on all directors, or remove the check from the new files", program.NameForLog(words[0]), effect)
	default:
		if flaw := in.findFlaw(at, script); flaw.text != "" {
			in.addFlawTask(at, script.Path, flaw)
		}
	}
}

const byteOrderMark = "\ufeff"

// bashSyntaxPattern matches the common syntax of bash that dash lacks, outside comments.
var bashSyntaxPattern = regexp.MustCompile(`(?m)^[^#\n]*(\[\[\s|\[\s[^]\n]*\s==\s|<<<|\w=\()|^\s*(function\s+\w|source\s|declare\s|let\s)`)

// A flaw is why a script cannot work as it is saved. Its text is "" if nothing shows that.
type flaw struct {
	text, remedy string
	// starts is false if keepalived could not even start the script, which counted as a success.
	starts bool
}

// findFlaw looks at the first line of a script. It adds a task if only /bin/sh can start the script.
func (in Inspector) findFlaw(at checks.FileLine, p machine.Program) (f flaw) {
	if !p.IsExecutable || p.Text == "" {
		return f
	}
	firstLine, _, _ := strings.Cut(p.Text, "\n")
	rest, hasLine := strings.CutPrefix(firstLine, "#!")
	// For the kernel a CR is part of a word.
	words := strings.FieldsFunc(rest, func(c rune) bool { return c == ' ' || c == '\t' })
	hasLine = hasLine && len(words) > 0

	var namesMissingProgram bool
	if hasLine {
		f.starts = in.Machine.FindProgram(filepath.Join("/", words[0])).IsExecutable
		usesEnv := filepath.Base(words[0]) == "env" && len(words) == 2 && words[1][0] != '-'
		namesMissingProgram = !f.starts || usesEnv && !in.Machine.FindProgram(words[1]).IsExecutable
	} else {
		f.starts = true
	}
	switch {
	case strings.HasPrefix(p.Text, byteOrderMark):
		f.text, f.remedy = "begins with a byte order mark", "save it without one"
	case strings.HasSuffix(firstLine, "\r"):
		f.text, f.remedy = "has CR LF line ends", "save it with LF"
	case namesMissingProgram:
		f.text, f.remedy = "names an interpreter that is missing here", "install that, or correct the first line"
	case hasLine:
	case !in.Machine.IsShBash && bashSyntaxPattern.MatchString(p.Text):
		f.text, f.remedy = "has no valid #! line, and uses syntax of bash that /bin/sh lacks here", "begin it with #!/bin/bash"
	default:
		in.Taskf(at, "%s has no valid #! line, so /bin/sh runs it; many builds of keepalived never ran such a script, so see that it works", p.Path)
	}
	return f
}

// addFlawTask names a script that runs despite its flaw.
func (in Inspector) addFlawTask(at checks.FileLine, path string, f flaw) {
	in.Taskf(at, "%s %s, so it may always fail; %s", path, f.text, f.remedy)
}

// CheckStart names a script that cannot work as it is saved. It reports false if
// the script cannot even start. keepalived counts that as a success, while here it
// would fail, and could keep all directors from serving. So could a flawed check without "#!",
// which many builds of keepalived never started.
func (in Inspector) CheckStart(command vrrp.Command, what string, isCheck bool) bool {
	p := in.Machine.FindProgram(command.Words[0])
	if p.Text != "" {
		in.ScriptPaths = lists.AppendUnique(in.ScriptPaths, p.Path)
	}
	flaw := in.findFlaw(command.At, p)
	if flaw.text == "" {
		return true
	}
	isUntriedCheck := isCheck && in.MayNeverHaveRun(command)
	if flaw.starts && !isUntriedCheck {
		in.addFlawTask(command.At, p.Path, flaw)
		return true
	}
	in.Taskf(command.At, "%s is not taken: %s %s; to run it, %s and convert again with --force", what, p.Path, flaw.text, flaw.remedy)
	return false
}

// MayNeverHaveRun reports whether a command is a script without "#!", which many builds of keepalived
// cannot start.
func (in Inspector) MayNeverHaveRun(command vrrp.Command) bool {
	p := in.Machine.FindProgram(command.Words[0])
	return p.IsExecutable && p.Text != "" && !strings.HasPrefix(p.Text, "#!")
}
