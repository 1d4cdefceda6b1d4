package setup

import (
	"regexp"
	"slices"
	"strings"

	"saru/internal/checkd/loader/keepalived"
)

// This file guesses from the scripts' texts whether a tracked server runs on the owner only.

var (
	// roleBranchPattern matches the beginning of a branch or a function for some roles.
	roleBranchPattern = regexp.MustCompile(`^((el)?if\b.*|[\w"'| ]*)(master|backup|fault)["']?(\s*\]|[\w"'| ]*\(?\))|^["']?stop["']?\s*\)`)
	stopWordPattern   = regexp.MustCompile(`\b(stop|quit|kill|killall|pkill|rm|umount)\b`)
	startWordPattern  = regexp.MustCompile(`\b(start|restart)\b`)
	scriptWordPattern = regexp.MustCompile(`[a-z][a-z0-9]{2,}`)
	// harmlessPattern matches a message, or a signal that a server survives.
	harmlessPattern = regexp.MustCompile(`^(then |else )?(echo|printf|logger|log)\b[^|&]*$|kill(all)? +-(s +)?(sig)?(0|1|hup|usr2)\b`)
	// primaryTestPattern matches the usual ways to ask PostgreSQL, Patroni, Redis, MongoDB and MySQL for their role.
	primaryTestPattern = regexp.MustCompile(`pg_is_in_recovery|:8008/(primary|master|leader|read-write)\b|role:master|\.ismaster\b|iswritableprimary|@@(global\.)?(super_)?read_only`)
	// commonScriptWords name no server.
	commonScriptWords = strings.Fields(`bash bin cat check compose date dev docker echo else etc exit grep init keepalived kill killall
		local log null opt pgrep pid pidof pkill run sbin script scripts service sudo systemctl then tmp usr var start stop state status`)
)

const noteOnCheckForPrimary = "%s seems to pass only at the primary database, so saru would report each standby; if so, add primary = true to its [[track]]"

// isStoppedOnStandby reports whether a script for BACKUP stops something that a tracker names.
func (c *vrrpConverter) isStoppedOnStandby(t *keepalived.Tracker, notifications []keepalived.Notification) bool {
	if t.IsReversed || t.Kind != keepalived.TrackScript && t.Kind != keepalived.TrackProcess {
		return false
	}
	isWatched := map[string]bool{}
	for _, statement := range append(c.listStatements(t.Script.Words), strings.ToLower(t.Name+" "+strings.Join(t.Process, " "))) {
		for _, word := range scriptWordPattern.FindAllString(statement, -1) {
			isWatched[word] = !slices.Contains(commonScriptWords, word)
		}
	}
	return slices.ContainsFunc(notifications, func(n keepalived.Notification) bool {
		return (n.Keyword == "notify" || n.Keyword == "notify_backup") && leavesStopped(c.listStatements(n.Words), isWatched)
	})
}

// asksForPrimary reports whether a check script asks a database whether it is the primary.
func (c *vrrpConverter) asksForPrimary(t *keepalived.Tracker) bool {
	return t.Kind == keepalived.TrackScript && !t.IsReversed && slices.ContainsFunc(c.listStatements(t.Script.Words), primaryTestPattern.MatchString)
}

// listStatements returns a command line and the statements of its scripts, in lower case.
func (c *vrrpConverter) listStatements(words []string) (all []string) {
	text := ""
	// An interpreter may stand before the script.
	for i, word := range words[:min(len(words), 2)] {
		if i == 0 || strings.HasPrefix(word, "/") {
			text += c.machine.findProgram(word).text + "\n"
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

// leavesStopped reports whether the last thing that a BACKUP does to a watched server is to stop it.
func leavesStopped(statements []string, isWatched map[string]bool) (isStopped bool) {
	isForBackup := true
	hasBackupBranch := false
	for i, s := range statements {
		if roleBranchPattern.MatchString(s) {
			isForBackup = strings.Contains(s, "backup") != strings.Contains(s, "!=")
			hasBackupBranch = hasBackupBranch || isForBackup
		} else if strings.HasPrefix(s, "else") || strings.HasPrefix(s, "*)") {
			isForBackup = !hasBackupBranch
		}
		switch {
		case !isForBackup || !slices.ContainsFunc(scriptWordPattern.FindAllString(s, -1), func(word string) bool { return isWatched[word] }):
		case startWordPattern.MatchString(s):
			isStopped = false
		case stopWordPattern.MatchString(s) && !harmlessPattern.MatchString(s):
			// The command line settles it, because an init script has all of these words.
			if i == 0 {
				return true
			}
			isStopped = true
		}
	}
	return isStopped
}
