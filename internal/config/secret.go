package config

import (
	"regexp"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// secretSigns matches the beginning of a statement whose value may hold a secret, or a value
// that looks so under any key. Errors reach the log, the status and alert mails.
var secretSigns = regexp.MustCompile(`(?im)` + strings.Join([]string{
	`^\W*([\w"'. -]+\.\W*)?(send|send_hex|payload|env|run|headers|body|query|steps)\b`, // requests and commands
	`passw|passphrase|secret|token|bearer|authorization|api[_-]?key|community`,
	`://.*@|/.*\?`,                 // a URL with a login or a query
	`^[^#/]*/[^\s,#]*\s+[^\s,#\]]`, // a program with arguments
}, "|"))

// maxStatement bounds the search for the first line of a statement, since each step parses
// the file again.
const maxStatement = 50 // lines

// mayHoldSecret reports whether an error must not quote the last of the lines. That line may
// continue a list or a string whose key stands above it.
func mayHoldSecret(lines []string) bool {
	for first := len(lines) - 1; first >= max(len(lines)-maxStatement, 0); first-- {
		if line, _, _ := strings.Cut(lines[first], " #"); secretSigns.MatchString(line) {
			return true
		}
		if toml.Unmarshal([]byte(strings.Join(lines[:first], "\n")), new(map[string]any)) == nil {
			break
		}
	}
	return false
}
