package config

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
)

// Load reads the TOML file path into the struct that v points to, whose
// fields hold the defaults. Keys that the struct does not have are errors.
func Load(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return Invalidf("configuration: %v; name the file with --config", err)
	}
	return Parse(path, string(text), v)
}

// socketAssignmentPattern finds control.socket in a file that cannot be parsed. No other key has
// "socket" in its name, and a socket's path is absolute.
var socketAssignmentPattern = regexp.MustCompile(`(?m)^[^#\n]*\bsocket\b[^#/\n]*=[^#/\n]*(/[\w./@:+-]+)`)

// ReadSocketPath returns control.socket of the configuration at path, or the default. It
// ignores other errors in the file: the operator must reach a running daemon while the
// configuration is broken.
func ReadSocketPath(path, fallback string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", Invalidf("configuration: %w; name the file with --config", err)
	}
	var f struct {
		Control struct{ Socket string }
	}
	text = NormalizeText(text)
	if toml.Unmarshal(text, &f) == nil {
		return cmp.Or(f.Control.Socket, fallback), nil
	}
	if m := socketAssignmentPattern.FindSubmatch(text); m != nil {
		return string(m[1]), nil
	}
	return fallback, nil
}

// Parse is Load for a configuration in memory. Errors use name as the file's name.
func Parse(name, text string, v any) error {
	b := NormalizeText([]byte(text))
	for n, line := range bytes.Split(b, []byte("\n")) {
		if !utf8.Valid(line) {
			return Invalidf("%s:%d: a character of this line is not UTF-8; save the file in that encoding", name, n+1)
		}
	}
	if err := toml.NewDecoder(bytes.NewReader(b)).DisallowUnknownFields().Decode(v); err != nil {
		return explainDecodeError(name, string(b), v, err)
	}
	var all map[string]any
	if err := toml.Unmarshal(b, &all); err != nil {
		return explainDecodeError(name, string(b), v, err)
	}
	if one, other := findDuplicateKey(all); one != "" {
		return Invalidf("%s: %q and %q are the same key; remove one", name, one, other)
	}
	if key, n := findUnitlessDuration(reflect.ValueOf(v), ""); key != "" {
		return Invalidf("%s: %s = %d has no unit; write \"%dms\" or \"%ds\"", locateAssignment(name, b, key, n), key, n, n, n)
	}
	return nil
}

// explainDecodeError turns an error of the TOML decoder into one that names the place and the
// remedy.
func explainDecodeError(path, text string, v any, err error) error {
	var strict *toml.StrictMissingError
	if errors.As(err, &strict) && len(strict.Errors) > 0 {
		e := &strict.Errors[0]
		row, col := e.Position()
		key := strings.Join(slices.Insert(e.Key(), len(e.Key())-1, enclosingKeysAt(text, row, col)...), ".")
		return Invalidf("%s:%d: unknown key %q; %s", path, row, key, unknownKeyHint(key, v))
	}
	var dec *toml.DecodeError
	if errors.As(err, &dec) {
		row, col := dec.Position()
		if lines := strings.Split(text, "\n"); len(dec.Key()) == 0 && row >= 1 && row <= len(lines) {
			if hint := syntaxHint(lines[:row], strings.Contains(dec.Error(), "array"), v); hint != "" {
				return Invalidf("%s:%d: %s", path, row, hint)
			}
		}
		hint := strings.TrimPrefix(dec.Error(), "toml: ")
		if len(dec.Key()) == 0 {
			return Invalidf("%s:%d:%d: %s", path, row, col, rewordTypeError(hint, "", v))
		}
		key := strings.Join(dec.Key(), ".")
		if open := enclosingKeysAt(text, row, col); len(open) > 1 && strings.HasSuffix(key, open[0]) {
			key += "." + strings.Join(open[1:], ".") // The decoder names only the outermost assignment.
		}
		return Invalidf("%s:%d:%d: key %q: %s", path, row, col, key, rewordTypeError(hint, key, v))
	}
	// The decoder gives no position for a value without quotes, so search for the line.
	if value, is := errors.AsType[durationError](err); is {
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
