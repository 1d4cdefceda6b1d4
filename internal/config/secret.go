package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"saru/internal/base/input"
)

// secretKeys are the keys of requests and commands, in all daemons.
const secretKeys = `(send|send_hex|payload|env|run|headers|body|query|steps|resources|keepalived|master|backup|fault|stop|command|process)`

// secretPattern matches a statement whose value may hold a secret, or a value that looks like a
// secret under any key. Errors must not quote such lines, because errors reach the log, alert
// mails, systemd's line of status, and the other directors.
var secretPattern = regexp.MustCompile(`(?im)` + strings.Join([]string{
	`^\W*([\w"'. -]+\.\W*)?` + secretKeys + `\b`,
	`\b` + secretKeys + `\s*=`, // behind another assignment
	`passw|passphrase|secret|token|bearer|authorization|api[_-]?key|community`,
	`://.*@|/.*\?`,                 // a URL with a login or a query
	`^[^#/]*/[^\s,#]*\s+[^\s,#\]]`, // a program with arguments
	`[a-z0-9+/]{43}=`,              // a cluster's key
}, "|"))

// leadingKeyPattern finds the last part of the key with which a statement begins.
var leadingKeyPattern = regexp.MustCompile(`^\W*(?:[\w-]+\.)*([\w-]*)`)

// maxStatementLines is the length of the longest statement that mayHoldSecret examines.
const maxStatementLines = 50

// mayHoldSecret reports whether an error must not quote the last of the lines. That line may
// continue a list or a string whose key stands above it. Only the value of a key that v has is
// safe, because any other key may be a misspelt "password".
func mayHoldSecret(lines []string, v any) bool {
	statement := strings.Split(cutBeforeStatement(strings.Join(lines, "\n")), "\n")
	if len(statement) > maxStatementLines || slices.ContainsFunc(statement, func(line string) bool {
		line, _, _ = strings.Cut(line, " #")
		return len(line) > maxExplainedLineSize || secretPattern.MatchString(line)
	}) {
		return true
	}
	name := leadingKeyPattern.FindStringSubmatch(statement[0])[1]
	return !slices.ContainsFunc(listKeys(reflect.TypeOf(v), "NAME"), func(key string) bool {
		return strings.EqualFold(key[strings.LastIndexByte(key, '.')+1:], name)
	})
}

// ReadSecret returns the one line of a file, without the blanks around it. An empty file
// is an error, because editors and scripts empty a file before they write it.
func ReadSecret(path string) (string, error) {
	text, err := input.ReadFile(path, input.MaxSecretSize)
	if errors.Is(err, input.ErrRefused) || errors.Is(err, syscall.EISDIR) {
		return "", fmt.Errorf("%s is not a regular file of at most %s", path, input.FormatSize(input.MaxSecretSize))
	}
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(string(NormalizeText(text)))
	switch {
	case secret == "":
		return "", fmt.Errorf("%s is empty; write the secret into it", path)
	case strings.ContainsFunc(secret, unicode.IsControl):
		return "", fmt.Errorf("%s has several lines or a control character; leave only the secret in it", path)
	}
	return secret, nil
}
