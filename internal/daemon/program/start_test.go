package program

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMalformedScriptRunsOrErrorNamesTheDefect(t *testing.T) {
	for text, want := range map[string]string{
		"# old\necho \"$1\"\n":      "$HOME * <nil>",
		"#!/bin/sh\necho \"$1\"\n":  "$HOME * <nil>",
		"\x7fELF\x02\x01\x01\x00":   "exec format error",
		"\ufeff#!/bin/sh\nexit 0\n": "byte order mark",
		"#!/bin/sh\r\nexit 0\r\n":   "CR LF",
		"exit 0\r\n":                "CR LF",
		"#!/no/such\n":              "check the interpreter",
	} {
		path := filepath.Join(t.TempDir(), "script")
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
		r, err := Command{Args: []string{path, "$HOME *"}}.Run(t.Context())
		if got := fmt.Sprint(r.FirstLine(), " ", err); !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
}
