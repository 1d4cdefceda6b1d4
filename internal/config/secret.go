package config

import (
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"unicode"

	"github.com/pelletier/go-toml/v2"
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

// maxStatementLines is how many lines mayHoldSecret goes back in search of the start of a TOML
// statement. Each step parses the file again.
const maxStatementLines = 50

// mayHoldSecret reports whether an error must not quote the last of the lines. That line may
// continue a list or a string whose key stands above it. Only the value of a key that v has is
// safe, because any other key may be a misspelt "password".
func mayHoldSecret(lines []string, v any) bool {
	for first := len(lines) - 1; first >= max(len(lines)-maxStatementLines, 0); first-- {
		if line, _, _ := strings.Cut(lines[first], " #"); secretPattern.MatchString(line) {
			return true
		}
		if toml.Unmarshal([]byte(strings.Join(lines[:first], "\n")), new(map[string]any)) == nil {
			name := leadingKeyPattern.FindStringSubmatch(lines[first])[1]
			return !slices.ContainsFunc(listKeys(reflect.TypeOf(v), "NAME"), func(key string) bool {
				return strings.EqualFold(key[strings.LastIndexByte(key, '.')+1:], name)
			})
		}
	}
	return true
}

const maxSecretFileSize = 64 << 10 // bytes

// ReadSecret returns the one line of a file, without the blanks around it. An empty file
// is an error, because editors and scripts empty a file before they write it.
func ReadSecret(path string) (string, error) {
	// O_NONBLOCK keeps a named pipe from blocking the open.
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxSecretFileSize {
		return "", fmt.Errorf("%s is not a regular file of at most %d KiB", path, maxSecretFileSize>>10)
	}
	text, err := io.ReadAll(io.LimitReader(file, maxSecretFileSize))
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
