package loader

import (
	"path/filepath"
	"regexp"
	"strings"

	"saru/internal/checkd/settings"
)

// The formats.
const (
	TOML       = "toml"
	Ldirectord = "ldirectord"
	Keepalived = "keepalived"
	Mon        = "mon"
)

// signatures match lines that only one format has.
var signatures = []struct {
	format string
	line   *regexp.Regexp
}{
	{TOML, regexp.MustCompile(`^(\[+\s*(service|alert|check)\s*[\].]|ldirectord\s*=)`)},
	{Ldirectord, regexp.MustCompile(`(?i)^(virtual6?|real6?|checktimeout|checkinterval|quiescent|autoreload)[\s\pZ]*=`)},
	{Keepalived, regexp.MustCompile(`^(virtual_server|global_defs|vrrp_|include\s)`)},
	{Mon, regexp.MustCompile(`^(hostgroup|watch|mondir|alertdir)\b`)},
}

// detect returns a file's format, or "". Its content counts before its name, except
// for *.toml.
func detect(name string, text []byte) string {
	if filepath.Ext(name) == ".toml" {
		return TOML
	}
	for _, line := range settings.Lines(name, text) {
		for _, s := range signatures {
			if s.line.MatchString(strings.TrimLeftFunc(line, settings.Blank)) {
				return s.format
			}
		}
	}
	for _, s := range signatures {
		if strings.HasPrefix(filepath.Base(name), s.format+".") {
			return s.format
		}
	}
	return ""
}
