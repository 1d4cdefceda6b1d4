package script

import (
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/lists"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/settings"
)

// JoinWords returns a line that both saru and a shell split into the words again.
func JoinWords(words []string) string {
	isSpecial := func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.ContainsRune("%+,-./:=@_", c))
	}
	quoted := slices.Clone(words)
	for i, word := range words {
		switch {
		case word != "" && !strings.ContainsFunc(word, isSpecial):
		case strings.Contains(word, "'") && !strings.ContainsAny(word, "\"$`\\"):
			quoted[i] = `"` + word + `"`
		default:
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// FormatCommand returns a command line of saru.toml that gives the program just these words.
func FormatCommand(words []string) string {
	if _, err := settings.SplitCommandLine(JoinWords(words)); err != nil {
		// saru refuses a word such as "|", even in quotes.
		words = []string{"/bin/sh", "-c", "exec " + JoinWords(words)}
	}
	return JoinWords(words)
}

// CombineScripts returns one command that runs all scripts of one keyword, because a share has
// one command for each. The command itself runs as sectionUser.
func CombineScripts(scripts []spec.RoleScript, sectionUser string) string {
	var calls []string
	for _, c := range scripts {
		words, _ := settings.SplitCommandLine(c.Command)
		if c.User != sectionUser {
			words = append(wordsToRunAs(c.User), words...)
		}
		call := JoinWords(words)
		if len(scripts) == 1 {
			return call
		}
		// Each script gets the name and the priority of its own instance, and saru's word for the role.
		if c.Keyword == "notify" {
			kind := "INSTANCE"
			if c.IsSyncGroup {
				kind = "GROUP"
			}
			call += " " + JoinWords([]string{kind, c.Instance}) + ` "$3" ` + strconv.Itoa(c.Priority)
		}
		// As under keepalived, a script runs even if an earlier one fails or never ends. exec keeps
		// the shell from taking the first word for a keyword, a builtin or an assignment.
		calls = append(calls, "exec "+call+` & all="$all $!"; `)
	}
	return JoinWords([]string{"/bin/sh", "-c", strings.Join(calls, "") + "failed=0; for one in $all; do wait $one || failed=1; done; exit $failed", "sh"})
}

// wordsToRunAs returns the words that make root run a command as "user" or "user:group".
func wordsToRunAs(user string) []string {
	words := []string{"runuser"}
	name, group, hasGroup := strings.Cut(user, ":")
	if hasGroup {
		words = append(words, "-g", group)
	}
	return append(words, "-u", name, "--")
}

var (
	// keepalivedStopPattern matches a line of a shell script that has a command to stop keepalived.
	// Its groups are the text before that command, and the command.
	keepalivedStopPattern = regexp.MustCompile(`^(|.*?(?:&&|\|\||[;{(]|^[\w*|]+\)|\b(?:then|else|do)\b))\s*((?:sudo +)?(?:/[\w/]+/)?(?:` +
		`systemctl +(?:stop|kill) +keepalived(?:\.service)?|service +keepalived +stop|(?:init|rc)\.d/keepalived +stop|` +
		`(?:killall|pkill)` + signalPattern + ` +keepalived|` +
		`kill` + signalPattern + " +(?:\\$\\(|`)(?:(?:pidof|pgrep) +keepalived|cat +/[\\w/]+/keepalived\\.pid)[)`]" +
		`))(?:\s*[12&]?>>?\s*[\w/&.$-]+)*\s*(?:$|[;)#]|&&|\|\|)`)
	// pipedStopPattern matches the stops that look for keepalived's processes with a pipeline.
	pipedStopPattern = regexp.MustCompile(`\b(` + pidListPattern + `|(pidof|pgrep) +keepalived) *\| *xargs( +-r)? +kill` + signalPattern +
		`|\bkill` + signalPattern + " +(\\$\\(|`)" + pidListPattern + "[)`]")
	// AliveTestPattern matches a command that succeeds whenever keepalived runs it.
	AliveTestPattern = regexp.MustCompile(`^(/[\w/]+/)?(((killall|pkill) +-0|pidof|pgrep( +-x)?|systemctl +(status|is-active)( +--quiet)?) +keepalived|` +
		`(ls|test +-[ef]) +(/var)?/run/keepalived\.pid)$`)
	// shellPattern matches the first line of a script for sh or bash. Its groups are the shell and
	// its options.
	shellPattern = regexp.MustCompile(`^#![ \t]*(?:\S*/env +)?((?:\S*/)?(?:ba)?sh)(?: +(-[eux]+))?[ \t]*\n`)
	// blockEndPattern matches a line that has no exit status of its own.
	blockEndPattern = regexp.MustCompile(`^(fi|done|esac|;;|\}|#.*|)$`)
	// sedSpecialsReplacer turns what is special to sed or between double quotes into a wildcard.
	sedSpecialsReplacer = strings.NewReplacer("$", ".", "`", ".", "|", ".", `"`, ".")
)

const (
	signalPattern  = `(?: +-(?:9|15|TERM|KILL))?`
	pidListPattern = `ps( +-?\w+)+ *\| *grep +(-w +)?["']?keepalived["']? *(\| *grep +-v +["']?grep["']? *)?\| *awk +'\{ *print +\$2 *\}'`
	// failDefinition defines what runs in place of a stop. Like the stop it ends the script at once.
	// The signal does so from a subshell too, which 'exit' alone would merely leave.
	failDefinition = `trap "exit 1" USR1; saru_fail() { kill -USR1 $$; exit 1; }; `
)

// ReplaceStopsOfKeepalived returns a command that runs a check script, and fails where the script
// would stop keepalived. The file stays as it is, because keepalived needs it until the switch, and
// for a way back. It reports false unless the script is a shell script that uses keepalived in no
// other way than to see that it runs.
func ReplaceStopsOfKeepalived(scripts []Text, words []string, isWeighted bool) ([]string, bool) {
	if len(scripts) != 2 {
		return nil, false
	}
	script := scripts[0]
	shell, args, isShellScript := FindShell(script, words)
	var edits []string
	script.Text, edits = simplifyLines(script.Text)
	stops, endsInStop := script.findStops()
	// A script that the shell gets as text has no BASH_SOURCE. A here-document may go to another host.
	if !isShellScript || len(stops) == 0 || strings.Contains(script.Text, "BASH_SOURCE") || strings.Contains(strings.ReplaceAll(script.Text, "<<<", ""), "<<") {
		return nil, false
	}
	// One command may contain another, as with and without its folder.
	slices.SortStableFunc(stops, func(a, b string) int { return len(b) - len(a) })
	for _, stop := range stops {
		edits = append(edits, "s|"+sedSpecialsReplacer.Replace(stop)+"|saru_fail|")
	}
	line := failDefinition + `eval "$(sed "` + strings.Join(edits, ";") + `" "$0")"`
	// After "test && stop" the status is 1 while all is well. That cost all directors the same weight.
	if endsInStop && isWeighted {
		line += "; exit 0"
	}
	return slices.Concat(shell, []string{"-c", line, script.Path}, args), true
}

// simplifyLines prepares a script for findStops. A message, an account, and a mere test that keepalived
// runs become "true", and a pipeline that stops keepalived becomes one command. It also returns the
// commands with which sed does the same, but for the messages and accounts, which stay.
func simplifyLines(text string) (replaced string, edits []string) {
	const plainStop = "pkill keepalived"
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		isArgument := i > 0 && strings.HasSuffix(lines[i-1], `\`)
		command := strings.TrimSpace(line)
		switch stop := pipedStopPattern.FindString(line); {
		case isArgument:
		case messagePattern.MatchString(command), accountPattern.MatchString(command):
			lines[i] = "true"
		case AliveTestPattern.MatchString(command):
			lines[i] = "true"
			edits = lists.AppendUnique(edits, "s|^[[:blank:]]*"+command+"[[:blank:]]*$|true|")
		case stop != "":
			lines[i] = strings.Replace(line, stop, plainStop, 1)
			edits = lists.AppendUnique(edits, "s|"+sedSpecialsReplacer.Replace(stop)+"|"+plainStop+"|")
		}
	}
	return strings.Join(lines, "\n"), edits
}

// FindShell returns the shell that runs a script in the command words, and the script's arguments.
func FindShell(script Text, words []string) (shell, args []string, found bool) {
	if len(words) == 3 && words[1] == "-c" && words[2] == script.Path {
		words = words[2:]
	}
	name := filepath.Base(words[0])
	switch m := shellPattern.FindStringSubmatch(script.Text); {
	case (name == "sh" || name == "bash") && len(words) > 1 && words[1] == script.Path:
		return words[:1], words[2:], true
	case name != filepath.Base(script.Path):
		return nil, nil, false
	case m != nil:
		return strings.Fields(m[1] + " " + m[2]), words[1:], true
	}
	return []string{"/bin/sh"}, words[1:], !strings.HasPrefix(script.Text, "#!")
}

// findStops returns the commands that stop keepalived, or nil if the script uses keepalived in
// another way too. endsInStop is true if the script's last command is of the form "test && stop".
func (s Text) findStops() (stops []string, endsInStop bool) {
	var rest []string
	isArgument := false
	for line := range strings.Lines(s.Text) {
		line = strings.TrimSpace(line)
		if blockEndPattern.MatchString(line) {
			continue
		}
		m := keepalivedStopPattern.FindStringSubmatch(line)
		isStop := m != nil && !(isArgument && m[1] == "") && strings.Count(m[1], `"`)%2+strings.Count(m[1], "'")%2 == 0
		endsInStop = isStop && strings.HasSuffix(m[1], "&&")
		before, isContinued := strings.CutSuffix(line, `\`)
		before = strings.TrimSpace(before)
		isArgument = isContinued && !strings.HasSuffix(before, "&&") && !strings.HasSuffix(before, "||")
		if isStop {
			stops, line = lists.AppendUnique(stops, m[2]), strings.Replace(line, m[2], "", 1)
		}
		rest = append(rest, line)
	}
	// sed would also replace a stop that is the beginning of another command.
	text := strings.Join(rest, "\n")
	if slices.ContainsFunc(rest, keepalivedUsePattern.MatchString) || slices.ContainsFunc(stops, func(stop string) bool { return strings.Contains(text, stop) }) {
		return nil, false
	}
	return stops, endsInStop
}
