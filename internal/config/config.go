// Package config reads configuration files strictly, in any editor's encoding, and
// explains each error in one line.
//
// What must hold: an unknown key, a value of the wrong type and a value out of
// range are all errors that name the file, the place, the value and the cure;
// such errors end a program with exit status 2 before it touched anything.
package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"saru/internal/limit"
)

// BadInputStatus is the exit status for bad input of any kind: flags,
// configuration, a key file, a kernel that lacks what is asked for.
const BadInputStatus = 2

type badInput struct{ error }

func (e *badInput) Unwrap() error { return e.error }

// Invalidf returns an error for input that the user must mend. Its text is one line
// that names the thing, the value, what is wrong and the cure.
func Invalidf(format string, args ...any) error {
	return &badInput{fmt.Errorf(format, args...)}
}

type late struct{ error }

func (e *late) Unwrap() error { return e.error }

// NotReadyf returns an error for something that the machine lacks and may still get, such as an
// interface or an address at boot. A daemon waits for it; a command exits with status 1.
// Its text is like Bad's.
func NotReadyf(format string, args ...any) error { return &late{fmt.Errorf(format, args...)} }

// IsNotReady reports whether an error of Late is in err's chain.
func IsNotReady(err error) bool {
	var l *late
	return errors.As(err, &l)
}

// ListenErrorf returns the error for an address that a program could not listen
// on because of cause. It is bad input unless the next start may succeed: any
// user can hold a port above 1023 for a while, an address or interface can go away
// for a while, and so can descriptors and memory.
func ListenErrorf(cause error, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	errno, _ := errors.AsType[syscall.Errno](cause)
	passing := []syscall.Errno{syscall.EADDRINUSE, syscall.EADDRNOTAVAIL, syscall.ENODEV, syscall.ENETDOWN}
	if slices.Contains(passing, errno) || limit.IsExhausted(cause) {
		return err
	}
	return Invalidf("%v", err)
}

// ExitStatus returns the exit status of a program that ended with err: 0, 1,
// or BadInputStatus if an error of Bad is in err's chain.
func ExitStatus(err error) int {
	var bad *badInput
	switch {
	case err == nil:
		return 0
	case errors.As(err, &bad):
		return BadInputStatus
	}
	return 1
}

// Load reads the TOML file path into the struct that v points to, whose
// fields hold the defaults. Keys that the struct does not have are errors.
func Load(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return Invalidf("configuration: %v; name the file with --config", err)
	}
	return Parse(path, string(text), v)
}

// brokenSocket finds control.socket where the file cannot be parsed: in no other key's
// name is "socket", and a socket's path is absolute.
var brokenSocket = regexp.MustCompile(`(?m)^[^#\n]*\bsocket\b[^#/\n]*=[^#/\n]*(/[\w./@:+-]+)`)

// ReadSocketPath returns control.socket of the configuration at path, or the default. It
// ignores other errors in the file: the operator must reach a running daemon while the
// configuration is broken.
func ReadSocketPath(path, otherwise string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", Invalidf("configuration: %w; name the file with --config", err)
	}
	var f struct {
		Control struct{ Socket string }
	}
	text = NormalizeText(text)
	if toml.Unmarshal(text, &f) == nil {
		return cmp.Or(f.Control.Socket, otherwise), nil
	}
	if m := brokenSocket.FindSubmatch(text); m != nil {
		return string(m[1]), nil
	}
	return otherwise, nil
}

// Parse is Load for a configuration in memory; name stands for the file.
func Parse(name, text string, v any) error {
	b := NormalizeText([]byte(text))
	for n, line := range bytes.Split(b, []byte("\n")) {
		if !utf8.Valid(line) {
			return Invalidf("%s:%d: a character of this line is not UTF-8; save the file in that encoding", name, n+1)
		}
	}
	if err := toml.NewDecoder(bytes.NewReader(b)).DisallowUnknownFields().Decode(v); err != nil {
		return explain(name, string(b), v, err)
	}
	var all map[string]any
	if err := toml.Unmarshal(b, &all); err != nil {
		return explain(name, string(b), v, err)
	}
	if one, other := twice(all); one != "" {
		return Invalidf("%s: %q and %q are the same key; remove one", name, one, other)
	}
	if key, n := withoutUnit(reflect.ValueOf(v), ""); key != "" {
		return Invalidf("%s: %s = %d has no unit; write \"%dms\" or \"%ds\"", placeOf(name, b, key, n), key, n, n, n)
	}
	return nil
}

func explain(path, text string, v any, err error) error {
	var strict *toml.StrictMissingError
	if errors.As(err, &strict) && len(strict.Errors) > 0 {
		e := &strict.Errors[0]
		row, col := e.Position()
		key := strings.Join(slices.Insert(e.Key(), len(e.Key())-1, assignmentsAt(text, row, col)...), ".")
		return Invalidf("%s:%d: unknown key %q; %s", path, row, key, unknown(key, v))
	}
	var dec *toml.DecodeError
	if errors.As(err, &dec) {
		row, col := dec.Position()
		if lines := strings.Split(text, "\n"); len(dec.Key()) == 0 && row >= 1 && row <= len(lines) {
			if says := cure(lines[:row], strings.Contains(dec.Error(), "array")); says != "" {
				return Invalidf("%s:%d: %s", path, row, says)
			}
		}
		says := strings.TrimPrefix(dec.Error(), "toml: ")
		if len(dec.Key()) == 0 {
			return Invalidf("%s:%d:%d: %s", path, row, col, plain(says, "", v))
		}
		key := strings.Join(dec.Key(), ".")
		if open := assignmentsAt(text, row, col); len(open) > 1 && strings.HasSuffix(key, open[0]) {
			key += "." + strings.Join(open[1:], ".") // The decoder names only the outermost assignment.
		}
		return Invalidf("%s:%d:%d: key %q: %s", path, row, col, key, plain(says, key, v))
	}
	if value, is := errors.AsType[notDuration](err); is { // without quotes, the decoder gives no position
		lines := strings.Split(text, "\n")
		for n, line := range lines {
			if errors.Is(toml.Unmarshal([]byte(strings.Join(lines[:n+1], "\n")), v), value) {
				key, _, _ := strings.Cut(line, "=")
				return Invalidf("%s:%d: key %q: %v", path, n+1, strings.TrimSpace(key), value)
			}
		}
	}
	return Invalidf("%s: %s", path, strings.TrimPrefix(err.Error(), "toml: "))
}

// misplaced matches the decoder's type errors, which name Go types.
var misplaced = regexp.MustCompile(`^cannot (?:decode TOML (.+?) into .* type|store an? (.+) in an?) (.+)$`)

// plain rewrites a decoder's message in the file's terms.
func plain(msg, key string, v any) string {
	m := misplaced.FindStringSubmatch(msg)
	if m == nil {
		return msg
	}
	return fmt.Sprintf("the value has the type %s; write %s", m[1]+m[2], wanted(m[3], key, v))
}

func wanted(goType, key string, v any) string {
	switch {
	case goType == "string":
		return "a string, in quotes"
	case goType == "bool":
		return "true or false"
	case strings.HasSuffix(goType, "Duration"):
		return "a duration, such as \"300ms\""
	case strings.HasPrefix(goType, "int"), strings.HasPrefix(goType, "uint"):
		return "a whole number"
	case strings.HasPrefix(goType, "[]"), goType == "slice":
		return "a list, in brackets"
	}
	return describeTable(key, v)
}

// A Duration is a time.Duration written like "300ms". A bare number means nanoseconds.
// Small numbers are errors, since the unit was probably forgotten.
type Duration time.Duration

// shortest is the smallest valid Duration above 0.
const shortest = time.Millisecond

// A notDuration is text that stands where a Duration belongs.
type notDuration string

func (n notDuration) Error() string {
	return fmt.Sprintf("%q is not a duration such as \"300ms\"", string(n))
}

// UnmarshalText accepts the syntax of time.ParseDuration.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := time.ParseDuration(string(b))
	if err != nil {
		return notDuration(b)
	}
	if v != 0 && v.Abs() < shortest {
		return fmt.Errorf("%q is too short; no key takes less than %v", b, shortest)
	}
	*d = Duration(v)
	return nil
}

// MarshalText is the inverse of UnmarshalText.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func (d Duration) String() string { return d.Std().String() }

// Std returns d as the standard library's type.
func (d Duration) Std() time.Duration { return time.Duration(d) }

// CheckName checks a name that other nodes print, of at most so many characters.
func CheckName(key, name string, most int) error {
	strange := strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' })
	if name == "" || len(name) > most || strange {
		return Invalidf("%s = %q: use 1 to %d printable ASCII characters without spaces", key, name, most)
	}
	return nil
}

// maxPath is less than the 108 bytes of a socket's address (unix(7)), so that a
// number may follow.
const maxPath = 100

// CheckSocketPath validates a socket's path.
func CheckSocketPath(key, path string) error {
	if !filepath.IsAbs(path) || len(path) > maxPath {
		return Invalidf("%s = %q: use an absolute path of at most %d characters", key, path, maxPath)
	}
	return nil
}

// LookupInterface returns the network interface that key names. If there is none, it returns
// a Late error that lists the interfaces.
func LookupInterface(key, name string) (*net.Interface, error) {
	ifi, err := net.InterfaceByName(name)
	if err == nil {
		return ifi, nil
	}
	all, lerr := net.Interfaces()
	if lerr != nil {
		return nil, fmt.Errorf("list interfaces: %w", lerr)
	}
	var names []string
	for _, i := range all {
		names = append(names, i.Name)
	}
	return nil, NotReadyf("%s = %q: no such interface; there are %s", key, name, strings.Join(names, ", "))
}
