package checkspec

import (
	"regexp"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/config"
)

// UnverifiedRemedy says what to do about a server whose certificate a check cannot verify.
const UnverifiedRemedy = "repair the certificate, or set verify = true with ca_file or server_name in the check's tls; verify = false there sends the secret to any server"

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

// MaySendSecretOverTLS reports whether a check asks for TLS, and sends a login or a text that looks
// like a secret. Other texts must not count, because a check that cannot verify stops checking.
// The secrets of c must not be filled in.
//
// A check that may also go without TLS does not count, because a false server need not offer TLS.
func MaySendSecretOverTLS(c *health.Check) bool {
	hasImplicitTLS := strings.HasSuffix(c.Kind, "s")
	hasSecretFiles := c.SecretFiles != nil
	switch p := c.Protocol.(type) {
	case *health.TCP:
		return p.TLS != nil && (mayTextBeSecret(p.Send) || slices.ContainsFunc(SliceOrNil(p.Steps), mayStepBeSecret))
	case *health.HTTP:
		if c.Kind == "http_proxy" {
			// The keys user and password are the proxy's, and do not enter the tunnel.
			return strings.HasPrefix(strings.ToLower(p.Path), "https:") && mayRequestBeSecret(p)
		}
		return hasImplicitTLS && (hasSecretFiles || p.User != "" || mayRequestBeSecret(p))
	case *health.GRPC:
		return p.TLS != nil && slices.ContainsFunc(SliceOrNil(p.Headers), mayTextBeSecret)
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

// SecretNamePattern matches the end of a name that suggests a secret.
const SecretNamePattern = `(?i)(?:auth|pass|pwd|secret|token|key|community|cookie)[\w-]*`

var (
	// secretMarkPattern matches a field with such a name, a command that logs in, and a URL with a login.
	secretMarkPattern = regexp.MustCompile(`(?i)(?:` + SecretNamePattern + `|credentials?|session\w*|signature|\b(?:jwt|pw|sig))["']?\s*[=:>]|` +
		`(?:^|\s)(?:AUTH\w*|LOGIN|PASS\w*|Bearer)\s|://[^/\s]*@`)
	// switchPattern matches the value of a field that is no secret whatever its name, as in "passing=true".
	switchPattern = regexp.MustCompile(`=(?:true|false)(?:&|$)`)
	// harmlessPattern matches ordinary words, and a Host header, that the other patterns would take for secrets.
	harmlessPattern = regexp.MustCompile(`(?im)(?:\b|_)bypass|keywords?\b|authors?\b|^Host:[ \t]*[\w.:\[\]-]+`)
	// longWordPattern matches what is a token if it has a digit.
	longWordPattern = regexp.MustCompile(`[\w+-]{24,}|[[:alnum:]]{16,}`)
)

func hasSecretMark(text string) bool {
	fields := switchPattern.ReplaceAllString(harmlessPattern.ReplaceAllString(text, "_"), "&")
	return secretPlaceholderPattern.MatchString(text) || secretMarkPattern.MatchString(fields)
}

func mayTextBeSecret(text string) bool {
	hasDigit := func(word string) bool { return strings.ContainsAny(word, "0123456789") }
	longWords := longWordPattern.FindAllString(harmlessPattern.ReplaceAllString(text, "_"), -1)
	return hasSecretMark(text) || slices.ContainsFunc(longWords, hasDigit)
}

func mayStepBeSecret(step health.Step) bool {
	binary, _ := config.ParseHex(step.SendHex)
	return mayTextBeSecret(step.Send + string(binary))
}

// mayRequestBeSecret looks at all of a request but the keys user and password. A long word before
// the query is more often a file's name than a token.
func mayRequestBeSecret(p *health.HTTP) bool {
	_, query, _ := strings.Cut(p.Path, "?")
	return hasSecretMark(p.Path) || mayTextBeSecret(query) || mayTextBeSecret(p.Body) || slices.ContainsFunc(SliceOrNil(p.Headers), mayTextBeSecret)
}

// JudgesAnswer reports whether a check with TLS asks more of a server than to accept a request. Such
// a check may be all that keeps clients from a replica.
func JudgesAnswer(c *health.Check) bool {
	switch p := c.Protocol.(type) {
	case *health.SQL:
		return p.Query != ""
	case *health.HTTP:
		return p.Expect+p.Reject != ""
	case *health.TCP:
		return p.Expect != "" || p.Steps != nil
	}
	return false
}
