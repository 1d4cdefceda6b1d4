package settings

import (
	"cmp"
	"regexp"

	"saru/health"
	"saru/internal/check/checkspec"
)

// WaiveVerification sets verify = false in a check of keepalived or ldirectord that may send a secret
// over TLS. Those programs take any certificate, and know no authority to verify it with.
func (f *File) WaiveVerification(kind string, p health.Protocol) {
	if !checkspec.VerifiesByDefault(&health.Check{Kind: kind, Protocol: p}) {
		return
	}
	waive := func(t *health.TLS) *health.TLS {
		t = cmp.Or(t, &health.TLS{IsImplied: !f.IsImporting})
		t.Verify = new(false)
		return t
	}
	switch p := p.(type) {
	case *health.HTTP:
		p.TLS = waive(p.TLS)
	case *health.Mailbox:
		p.TLS = waive(p.TLS)
	case *health.LDAP:
		p.TLS = waive(p.TLS)
	}
}

var waiverLinePattern = regexp.MustCompile(`(?m)^\w+ = \{.*\btls = \{verify = false\b`)

// explainWaivers puts a comment above each check with verify = false in an encoded file.
func explainWaivers(text []byte) []byte {
	const comment = "# As before, any server gets this check's secret. To verify the server, replace verify = false by ca_file.\n"
	return waiverLinePattern.ReplaceAll(text, []byte(comment+"$0"))
}
