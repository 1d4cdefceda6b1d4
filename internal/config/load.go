package config

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"saru/internal/base/input"
	"saru/internal/base/printable"
)

// Load reads the TOML file path into the struct that v points to, whose
// fields hold the defaults. Keys that the struct does not have are errors.
func Load(path string, v any) error {
	text, err := ReadFile(path)
	if err != nil {
		return err
	}
	return Parse(path, string(text), v)
}

// ReadFile reads the file that --config names.
func ReadFile(path string) ([]byte, error) {
	text, err := input.ReadFile(path, input.MaxFileSize)
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return nil, Invalidf("configuration: %w; run the command as root, as with sudo", err)
	}
	if err != nil {
		return nil, Invalidf("configuration: %w; name the file with --config", err)
	}
	return text, nil
}

// Peek decodes the keys that v has, and ignores all others. It reports whether it succeeded;
// Parse explains why not.
func Peek(text []byte, v any) bool {
	text = Migrate(text).Text
	return checkTOMLLimits("", text) == nil && !scanKeys(text, reflect.TypeFor[any]()).hasStopped() && toml.Unmarshal(text, v) == nil
}

// PeekShares is Peek for the section [share], or for each [[share]]. It returns nil if it fails.
func PeekShares[T any](text []byte) []T {
	var one struct{ Share *T }
	var several struct{ Share []T }
	switch {
	case HasArray(text, "share") && Peek(text, &several):
		return several.Share
	case Peek(text, &one) && one.Share != nil:
		return []T{*one.Share}
	}
	return nil
}

// IsWithinLimits reports whether a TOML parser can be given text, which NormalizeText has
// returned, without a risk to its stack or its time.
func IsWithinLimits(text []byte) bool { return checkTOMLLimits("", text) == nil }

// socketAssignmentPattern finds control.socket in a file that cannot be parsed. No other key has
// "socket" in its name, and a socket's path is absolute.
var socketAssignmentPattern = regexp.MustCompile(`(?m)^[^#\n]*\bsocket\b[^#/\n]*=[^#/\n]*(/[\w./@:+-]+)`)

// ReadSocketPath returns control.socket of the configuration at path, or the default. It
// ignores other errors in the file: the operator must reach a running daemon while the
// configuration is broken.
func ReadSocketPath(path, fallback string) (string, error) {
	text, err := ReadFile(path)
	if err != nil {
		return "", err
	}
	var f struct {
		Control struct{ Socket string }
	}
	if Peek(text, &f) {
		return cmp.Or(f.Control.Socket, fallback), nil
	}
	for line := range bytes.Lines(NormalizeText(text)) {
		// The pattern is slow, so it gets only the lines that may match.
		if len(line) > maxExplainedLineSize || !bytes.Contains(line, []byte("socket")) {
			continue
		}
		if m := socketAssignmentPattern.FindSubmatch(line); m != nil {
			return string(m[1]), nil
		}
	}
	return fallback, nil
}

// Parse is Load for a configuration in memory. Errors use name as the file's name.
func Parse(name, text string, v any) error {
	b := NormalizeText([]byte(text))
	if err := checkTOMLLimits(name, b); err != nil {
		return err
	}
	n := 0
	for line := range bytes.Lines(b) {
		n++
		if !utf8.Valid(line) {
			return Invalidf("%s:%d: a character of this line is not UTF-8; save the file in that encoding", name, n)
		}
	}
	m := Migrate([]byte(text))
	b = m.Text
	keys := scanKeys(b, reflect.TypeOf(v))
	if keys.distinctKeys > input.MaxDistinctKeys {
		return Invalidf("%s has more than %s different keys; let services share their checks", name, input.FormatCount(input.MaxDistinctKeys))
	}
	if keys.current.keyCount > input.MaxSectionKeys {
		return Invalidf("%s has more than %s different keys in one section; give each check a section of its own", name, input.FormatCount(input.MaxSectionKeys))
	}
	for _, part := range [][]byte{keys.upToUnknownKey, b} {
		part, err := keys.decode(part, v)
		// The decoder gives no position for a value without quotes.
		if value, is := errors.AsType[durationError](err); is && keys.badValueKey != "" {
			return Invalidf("%s:%d: key %q: %s", name, m.findFileLine(lineAt(b, keys.badValueOffset)), keys.badValueKey, printable.Shorten(value.Error()))
		}
		if err != nil {
			return Invalidf("%s", printable.Shorten(m.explainDecodeError(name, string(part), v, err).Error()))
		}
	}
	if same := keys.sameKeys; same != nil {
		return Invalidf("%s: %.100q and %.100q are the same key; remove one", name, same[0], same[1])
	}
	if d := keys.unitless; d != nil {
		return Invalidf(`%s:%d: %s = %d has no unit; write "%[4]dms" or "%[4]ds"`, name, m.findFileLine(lineAt(b, d.offset)), d.key, d.number)
	}
	return nil
}

// explainDecodeError turns an error of the TOML decoder into one that names the place and the
// remedy.
func (m Migration) explainDecodeError(path, text string, v any, err error) error {
	var strict *toml.StrictMissingError
	if errors.As(err, &strict) && len(strict.Errors) > 0 {
		e := &strict.Errors[0]
		row, col := e.Position()
		key := strings.Join(slices.Insert(e.Key(), len(e.Key())-1, enclosingKeysAt(text, row, col)...), ".")
		return Invalidf("%s:%d: unknown key %q; %s", path, m.findFileLine(row), key, unknownKeyHint(key, v))
	}
	if dec, ok := errors.AsType[*toml.DecodeError](err); ok {
		row, col := dec.Position()
		if lines := strings.Split(text, "\n"); len(dec.Key()) == 0 && row >= 1 && row <= len(lines) {
			if hint := syntaxHint(lines[:row], strings.Contains(dec.Error(), "array"), v); hint != "" {
				return Invalidf("%s:%d: %s", path, m.findFileLine(row), hint)
			}
		}
		hint := strings.TrimPrefix(dec.Error(), "toml: ")
		if len(dec.Key()) == 0 {
			return Invalidf("%s:%d:%d: %s", path, m.findFileLine(row), col, rewordTypeError(hint, "", v))
		}
		key := strings.Join(dec.Key(), ".")
		if open := enclosingKeysAt(text, row, col); len(open) > 1 && strings.HasSuffix(key, open[0]) {
			key += "." + strings.Join(open[1:], ".") // The decoder names only the outermost assignment.
		}
		return Invalidf("%s:%d:%d: key %q: %s", path, m.findFileLine(row), col, key, rewordTypeError(hint, key, v))
	}
	return Invalidf("%s: %s", path, strings.TrimPrefix(err.Error(), "toml: "))
}
