package checkspec

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"saru/health"
)

// UnverifiedRemedy says what to do about a server whose certificate a check cannot verify.
const UnverifiedRemedy = "repair the certificate, or set ca_file or server_name in the check's tls; verify = false there sends the secret to any server"

// TLSOf returns the TLS settings of a check, or nil if it has none.
func TLSOf(c *health.Check) *health.TLS {
	switch p := c.Protocol.(type) {
	case *health.TCP:
		return p.TLS
	case *health.HTTP:
		return p.TLS
	case *health.GRPC:
		return p.TLS
	case *health.SMTP:
		return p.TLS
	case *health.Mailbox:
		return p.TLS
	case *health.FTP:
		return p.TLS
	case *health.LDAP:
		return p.TLS
	case *health.SQL:
		return p.TLS
	}
	return nil
}

// VerifiesByDefault reports whether a check verifies its server because of a secret, and not
// because it sets verify.
func VerifiesByDefault(c *health.Check) bool {
	t := TLSOf(c)
	return (t == nil || t.Verify == nil) && MaySendSecretOverTLS(c)
}

// MaySendSecretOverTLS reports whether a check asks for TLS, and sends a login or a text that may
// hold a token. A token has no certain mark, so all of the operator's texts count but a few that
// are known to be harmless. The secrets of c must not be filled in.
//
// A check that may also go without TLS does not count, because a false server need not offer TLS.
func MaySendSecretOverTLS(c *health.Check) bool {
	hasImplicitTLS := strings.HasSuffix(c.Kind, "s")
	hasSecretFiles := c.SecretFiles != nil
	switch p := c.Protocol.(type) {
	case *health.TCP:
		return p.TLS != nil && (mayStepBeSecret(health.Step{Send: p.Send}) || slices.ContainsFunc(SliceOrNil(p.Steps), mayStepBeSecret))
	case *health.HTTP:
		if c.Kind == "http_proxy" {
			// The keys user and password are the proxy's, and do not enter the tunnel.
			return strings.HasPrefix(strings.ToLower(p.Path), "https:") && mayRequestBeSecret(p)
		}
		return hasImplicitTLS && (hasSecretFiles || p.User != "" || mayRequestBeSecret(p))
	case *health.GRPC:
		return p.TLS != nil && slices.ContainsFunc(SliceOrNil(p.Headers), mayHeaderBeSecret)
	case *health.Mailbox:
		return (hasImplicitTLS || p.StartTLS) && p.User != "" && (hasSecretFiles || p.Password+p.PasswordFile != "")
	case *health.FTP:
		return p.StartTLS && (hasSecretFiles || p.Password+p.PasswordFile != "")
	case *health.LDAP:
		return (hasImplicitTLS || p.StartTLS) && (hasSecretFiles || p.Password+p.PasswordFile != "")
	case *health.SQL:
		return p.TLS != nil && (hasSecretFiles || p.Password+p.PasswordFile != "")
	}
	return false
}

var (
	// harmlessTextPattern matches the commands that have no room for a secret.
	harmlessTextPattern = regexp.MustCompile(`^(?i:PING|NOOP|QUIT|(?:GET|HEAD) [\w./-]+ HTTP/1\.[01])?\s*$`)
	// harmlessQueryPattern matches a query of mere switches, such as "full=1&cached=false".
	harmlessQueryPattern = regexp.MustCompile(`^(?:[a-zA-Z_-]+=(?:0|1|true|false)(?:&|$))*$`)

	harmlessHeaderNames = strings.Fields(`accept accept-charset accept-encoding accept-language cache-control connection
		content-type forwarded grpc-timeout origin pragma range user-agent x-forwarded-for x-forwarded-host x-forwarded-port
		x-forwarded-proto x-real-ip`)
)

func mayStepBeSecret(step health.Step) bool {
	return step.SendHex != "" || !harmlessTextPattern.MatchString(step.Send)
}

func mayHeaderBeSecret(line string) bool {
	name, value, _ := strings.Cut(line, ":")
	return secretPlaceholderPattern.MatchString(value) || !slices.Contains(harmlessHeaderNames, strings.ToLower(strings.TrimSpace(name)))
}

// mayRequestBeSecret looks at all of a request but the keys user and password.
func mayRequestBeSecret(p *health.HTTP) bool {
	return p.Body != "" || mayURLBeSecret(p.Path) || slices.ContainsFunc(SliceOrNil(p.Headers), mayHeaderBeSecret)
}

func mayURLBeSecret(text string) bool {
	if secretPlaceholderPattern.MatchString(text) {
		return true
	}
	if u, err := url.Parse(text); err == nil && u.User != nil {
		return true
	}
	path, query, _ := strings.Cut(text, "?")
	// A path may have parameters too, as in "/;jsessionid=1A2B".
	return strings.Contains(path, "=") || !harmlessQueryPattern.MatchString(query)
}
