package settings

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"saru/internal/config"
)

// Lines iterates over the lines of another program's file, in any editor's encoding.
func Lines(name string, text []byte) iter.Seq2[FileLine, string] {
	return func(yield func(FileLine, string) bool) {
		at := FileLine{File: name}
		for line := range strings.Lines(string(config.NormalizeText(text))) {
			at.Line++
			if !yield(at, strings.TrimRightFunc(line, IsBlank)) {
				return
			}
		}
	}
}

// IsBlank reports whether c is a space or invisible, as in text copied from a web page.
func IsBlank(c rune) bool {
	if c < utf8.RuneSelf {
		return c == ' ' || '\t' <= c && c <= '\r'
	}
	return unicode.IsSpace(c) || unicode.Is(unicode.Cf, c)
}

// ToUTF8 returns a value in UTF-8, which TOML requires. It reads other text as Latin-1.
func (r *Report) ToUTF8(at FileLine, value string) string {
	if utf8.ValidString(value) {
		return value
	}
	r.Remarkf(at, "this value is not UTF-8; read as Latin-1")
	var b strings.Builder
	for _, c := range []byte(value) {
		b.WriteRune(rune(c))
	}
	return b.String()
}

// AddCheck adds c unless an equal check was added before, and returns its name.
func (f *File) AddCheck(c *Check) string {
	// Marshal cannot fail, because a Check holds only strings and numbers.
	content, _ := json.Marshal(c)
	digest := sha256.Sum256(content)
	if name, ok := f.checkNameByDigest[digest]; ok {
		return name
	}
	if f.Checks == nil {
		f.Checks = map[string]*Check{}
	}
	if f.checkNameByDigest == nil {
		f.checkNameByDigest = map[[sha256.Size]byte]string{}
	}
	kinds, _ := c.protocols()
	var name string
	for n := len(f.Checks) + 1; name == "" || f.Checks[name] != nil; n++ {
		name = fmt.Sprintf("%s-%d", strings.Join(kinds, "-"), n)
	}
	f.Checks[name], f.checkNameByDigest[digest] = c, name
	return name
}

// AddServer appends a server. The first one sets the service's defaults, so that the
// others only name their differences.
func (s *Service) AddServer(at FileLine, server Server) {
	if len(s.Servers) == 0 {
		s.ForwardingMethod = server.ForwardingMethod
		s.CheckNames = server.Checks
		s.Quiesce = &server.Quiesce
	}
	s.KeptConnections = s.KeptConnections || server.Quiesce
	s.hasChecks = s.hasChecks || len(server.Checks) > 0
	words := []string{server.Address}
	option := func(differs bool, name string, value any) {
		if differs {
			words = append(words, fmt.Sprintf("%s=%v", name, value))
		}
	}
	option(server.Weight != 1, "weight", server.Weight)
	option(server.ForwardingMethod != s.ForwardingMethod, "forward", server.ForwardingMethod)
	option(server.UpperThreshold != 0, "upper", server.UpperThreshold)
	option(server.LowerThreshold != 0, "lower", server.LowerThreshold)
	option(server.Quiesce != *s.Quiesce, "quiesce", server.Quiesce)
	if len(server.Checks) == 0 {
		option(len(s.CheckNames) > 0, "check", noCheckName)
	} else {
		option(!slices.Equal(server.Checks, s.CheckNames), "check", strings.Join(server.Checks, ","))
	}
	s.Servers = append(s.Servers, strings.Join(words, " "))
	s.RecordKeyLine("servers", at)
}

// EndConnectionsAsBefore sets end_connections in a service whose old program has deleted failed servers
// and the idle fallback. Their connections then hung, which IPVS cannot do with checkd's sysctls, and
// letting them continue could send writes to a former primary.
func (r *Report) EndConnectionsAsBefore(s *Service) {
	if s.KeptConnections || !s.hasChecks || s.Protocol == "udp" {
		return
	}
	s.EndsConnections, s.Quiesce = true, nil
	r.Remarkf(FileLine{File: s.Start.File}, "end_connections resets the connections of a failed server, which used to hang; remove that key to let them continue")
}

// RemarkOnShellSyntax remarks on an imported command that seems to rely on a shell.
func (r *Report) RemarkOnShellSyntax(at FileLine, command string) {
	if strings.ContainsAny(command, "|&;<>$`") {
		r.Remarkf(at, "no shell reads this command; move it into a script if it needs one")
	}
}

// SetFallback sets the fallback. Call it after AddServer.
func (s *Service) SetFallback(at FileLine, address, forward string) {
	s.Fallback = address
	if forward != s.ForwardingMethod {
		s.Fallback += " forward=" + forward
	}
	s.RecordKeyLine("fallback", at)
}
