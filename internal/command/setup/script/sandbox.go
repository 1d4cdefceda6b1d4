package script

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/daemon/program"
)

// This file says which commands keep the sandbox of saru.service. It lists what is known to work there,
// so whatever it does not understand gets the drop-in.

var (
	// sandboxedPrograms need no more than the network, /proc, signals and systemd, unless an argument names a file.
	sandboxedPrograms = strings.Fields(`: [ [[ cat curl cut date echo exit false grep head kill killall logger nc ncat
		pgrep pidof pkill printf ps set sleep systemctl tail test tr true wc`)
	// sandboxedPathPattern matches the words with a slash that name nothing that the sandbox keeps away.
	sandboxedPathPattern = regexp.MustCompile(`^(\w+=)?(https?://|/dev/null$|/dev/tcp/)`)
	// searchPathPattern matches the assignment of PATH with which many scripts begin.
	searchPathPattern = regexp.MustCompile(`^PATH=((/usr)?/s?bin(:|$))+$`)
	// sandboxedRedirectionPattern matches a descriptor, or a file that the sandbox lets a script open.
	sandboxedRedirectionPattern = regexp.MustCompile(`^(\d|-|/dev/null|/dev/tcp/.*)$`)
	// pidFilePattern matches the file that 'kill -0' gets its process from. Root has made one
	// in /run itself, while a server's own folder may be private.
	pidFilePattern = regexp.MustCompile(`(/var)?/run/[\w.-]+\.pid\b`)
	// hiddenPathPattern matches the paths that PrivateTmp and ProtectHome hide.
	hiddenPathPattern = regexp.MustCompile(`^/*(tmp|var/tmp|home|root|run/user)/`)
)

// IsHiddenBySandbox reports whether saru.service keeps a file out of sight.
func IsHiddenBySandbox(path string) bool { return hiddenPathPattern.MatchString(path) }

// WorksInSandbox reports whether a command that runs no script is known to work in the sandbox.
func WorksInSandbox(words []string) bool {
	if text, isShellLine := findShellLine(words); isShellLine {
		return shellTextWorksInSandbox(text)
	}
	if strings.HasPrefix(words[0], "</dev/tcp/") {
		return len(words) == 1
	}
	return slices.Contains(sandboxedPrograms, nameSystemProgram(words[0])) && !slices.ContainsFunc(words[1:], namesFile)
}

// CheckWorksInSandbox is WorksInSandbox for a tracker, and also looks into its shell script. A notify
// script gets no such chance, because a mistake would show only at a failover.
func (in Inspector) CheckWorksInSandbox(words []string) bool {
	if WorksInSandbox(words) {
		return true
	}
	// A shell and its -c may stand before the script.
	for _, word := range words[:min(len(words), 3)] {
		p := in.Machine.FindProgram(word)
		if p.Text == "" {
			continue
		}
		_, args, isShellScript := FindShell(Text{p.Path, p.Text}, words)
		return isShellScript && !IsHiddenBySandbox(p.Path) && !slices.ContainsFunc(args, namesFile) && shellTextWorksInSandbox(p.Text)
	}
	return false
}

func shellTextWorksInSandbox(text string) bool {
	commands := program.SplitShellText(text)
	for _, c := range commands {
		assignsFile := slices.ContainsFunc(c.Assignments, func(a string) bool { return namesFile(a) && !searchPathPattern.MatchString(a) })
		opensFile := slices.ContainsFunc(c.Redirections, func(target string) bool { return !sandboxedRedirectionPattern.MatchString(target) })
		if assignsFile || opensFile || len(c.Words) > 0 && !WorksInSandbox(c.Words) {
			return false
		}
	}
	return len(commands) > 0
}

func namesFile(word string) bool {
	return strings.Contains(pidFilePattern.ReplaceAllString(word, ""), "/") && !sandboxedPathPattern.MatchString(word)
}

// nameSystemProgram returns the name of a program without its folder, or "" unless it is the system's.
func nameSystemProgram(path string) string {
	if dir, name := filepath.Split(path); slices.Contains([]string{"", "/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/"}, dir) {
		return name
	}
	return ""
}

// findShellLine returns the text of "sh -c TEXT".
func findShellLine(words []string) (text string, isShellLine bool) {
	if name := nameSystemProgram(words[0]); (name == "sh" || name == "bash") && len(words) == 3 && words[1] == "-c" {
		return words[2], true
	}
	return "", false
}

// processTestPattern matches the commands that pass just when a process has a certain name. Its group
// is that name. The kernel keeps 15 characters of a name, and pgrep takes a dot for a wildcard.
// Without -x pgrep matches a part of a name, and pidof also looks at the file and the first argument.
var processTestPattern = regexp.MustCompile(`^(?:killall(?: -q)? (?:-0|-s ?0)(?: -q)? (\w[\w.-]{0,14})|(?:pgrep -x|pkill -0 -x|pkill -x -0) (\w[\w-]{0,14}))$`)

// FindTestedProcess returns NAME if a check means the same as the tracker process = NAME, or else "".
// The check's user does not matter: one who may not signal the process cannot have run the check.
func (in Inspector) FindTestedProcess(words []string) string {
	if text, isShellLine := findShellLine(words); isShellLine {
		commands := program.SplitShellText(text)
		if len(commands) != 1 || len(commands[0].Words) == 0 || strings.Contains(text, "!") || !shellTextWorksInSandbox(text) {
			return ""
		}
		words = commands[0].Words
	}
	tool := nameSystemProgram(words[0])
	m := processTestPattern.FindStringSubmatch(JoinWords(append([]string{tool}, words[1:]...)))
	// keepalived left out a check whose program is missing.
	if m == nil || !in.Machine.FindProgram(words[0]).IsExecutable {
		return ""
	}
	// A test for keepalived itself becomes one that always passes, or a task.
	if name := m[1] + m[2]; name != "keepalived" {
		return name
	}
	return ""
}
