package checker

import (
	"cmp"
	"fmt"
	"strings"

	"saru/health"
	"saru/internal/checkspec"
	"saru/internal/clientpath"
)

// A protocolFunc talks to the server in the protocol of one kind of check. It returns nil if
// the server is healthy.
type exchange func(*session) error

// A compiledCheck is a check that is ready to run. All targets of the check share it.
type compiledCheck struct {
	exchange exchange
	open     openFunc
	// connectsBetweenFullChecks is health.Check.Connects, or 0 unless the check uses TCP.
	plainConnects int
	// expect is nil if the check expects nothing.
	expect *health.Pattern
	tls    *tlsSettings
	// secretsToRedact are the texts that must not appear in Result.Cause.
	secrets []string

	// clientSpeaksFirst is true if checkd sends data on each of the check's TCP connections
	// before it waits for any. It is false if the server greets.
	clientSpeaksFirst bool
}

func compileCheck(c *health.Check) *compiledCheck {
	pl := new(compiledCheck)
	pl.open = pl.openSocket
	filled, hasSecretFiles, err := checkspec.WithDummySecrets(c)
	if err == nil {
		if pl.exchange = pl.prepare(filled); pl.exchange == nil {
			err = fmt.Errorf("unknown kind of check %q", c.Kind)
		}
	}
	if err != nil {
		return &compiledCheck{exchange: func(*session) error { return localError{err} }}
	}
	if pl.clientSpeaksFirst = clientSpeaksFirst(c); checkspec.AllowsPlainConnects(c) {
		pl.plainConnects = c.Connects
	}
	if c.ProxyProtocol != "" {
		pl.open = withProxyHeader(pl.open)
	}
	if pl.secrets = sortLongestFirst(pl.secrets); hasSecretFiles {
		// Hiding the dummy secrets would garble the name of a file that is missing.
		pl.secrets = nil
		pl.exchange = withSecretFiles(pl, c)
	}
	return pl
}

// compileProtocol stores the patterns, TLS settings and secrets of a valid check, and returns
// the function that speaks its protocol, or nil for an unknown kind. Each type of check has
// its case here.
func (pl *compiledCheck) prepare(c *health.Check) exchange {
	switch p := c.Protocol.(type) {
	case *health.Plain:
		return map[string]exchange{"connect": (*session).checkConnect, "nntp": (*session).checkNNTP}[c.Kind]
	case *health.Path:
		return bindExchange(clientpath.NewProber(), (*session).checkPath)
	case *health.Ping:
		return bindExchange(p, (*session).checkPing)
	case *health.TCP:
		pl.expect, pl.tls, pl.secrets = compilePattern(p.Expect), newTLSSettings(p.TLS), stepSecrets([]health.Step{{Send: p.Send}})
		if p.Steps == nil {
			return bindExchange(p, (*session).checkTCP)
		}
		pl.secrets = stepSecrets(*p.Steps)
		return bindExchange(newStepsCheck(p), (*session).checkSteps)
	case *health.UDP:
		pl.expect = compilePattern(p.Expect)
		return bindExchange(p, (*session).checkUDP)
	case *health.HTTP:
		pl.expect, pl.tls, pl.secrets = compilePattern(p.Expect), newTLSSettings(p.TLS), httpSecrets(p)
		if p.HTTP2 {
			pl.tls.ALPN = alpnHTTP2
		}
		return bindExchange(newHTTPCheck(c.Kind, p), (*session).checkHTTP)
	case *health.GRPC:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), headerSecrets(p.Headers)
		pl.tls.ALPN = alpnHTTP2
		return bindExchange(newGRPCCheck(p), (*session).checkGRPC)
	case *health.SMTP:
		pl.tls = newTLSSettings(p.TLS)
		return bindExchange(p, (*session).checkSMTP)
	case *health.Mailbox:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), secretForms(p.Password)
		if strings.HasPrefix(c.Kind, "pop") {
			return bindExchange(p, (*session).checkPOP)
		}
		return bindExchange(p, (*session).checkIMAP)
	case *health.FTP:
		pl.expect, pl.tls, pl.secrets = compilePattern(p.Expect), newTLSSettings(p.TLS), secretForms(p.Password)
		return bindExchange(p, (*session).checkFTP)
	case *health.LDAP:
		pl.expect, pl.tls, pl.secrets = compilePattern(p.Expect), newTLSSettings(p.TLS), secretForms(p.Password)
		return bindExchange(p, (*session).checkLDAP)
	case *health.DNS:
		pl.expect = compilePattern(p.Expect)
		return bindExchange(p, (*session).checkDNS)
	case *health.SQL:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), secretForms(p.Password)
		return map[string]exchange{
			"mysql": bindExchange(p, (*session).checkMySQL), "pgsql": bindExchange(p, (*session).checkPostgres), "oracle": bindExchange(p, (*session).checkOracle),
		}[c.Kind]
	case *health.RADIUS:
		return bindExchange(p, (*session).checkRADIUS)
	case *health.SIP:
		return bindExchange(p, (*session).checkSIP)
	case *health.Agent:
		pl.secrets = secretWords(p.Send)
		return bindExchange(p, (*session).checkAgent)
	case *health.Program:
		pl.secrets = append(secretValues(p.Env), secretWords(p.Run)...)
		return bindExchange(p, (*session).checkProgram)
	}
	return nil
}

func clientSpeaksFirst(c *health.Check) bool {
	switch p := c.Protocol.(type) {
	case *health.HTTP, *health.GRPC, *health.LDAP, *health.DNS, *health.SIP:
		return true
	case *health.TCP:
		// Without steps the check sends a text, or at least the end of its data.
		return p.Steps == nil || p.TLS != nil || (*p.Steps)[0].Send+(*p.Steps)[0].SendHex != ""
	case *health.Agent:
		return p.Send != ""
	case *health.Mailbox:
		// With pops and imaps the client begins a TLS handshake.
		return strings.HasSuffix(c.Kind, "s")
	case *health.SQL:
		return c.Kind != "mysql"
	}
	return false
}

func bindExchange[P any](parameters P, method func(*session, P) error) exchange {
	return func(s *session) error { return method(s, parameters) }
}

// compilePattern returns a validated pattern, or nil for the empty one.
func compilePattern(source string) *health.Pattern {
	if source == "" {
		return nil
	}
	p, _ := health.CompilePattern(source)
	return p
}

// matchExpected returns nil if the check expects nothing, or if one of the texts matches.
func (pl *compiledCheck) matchExpected(texts ...[]byte) error {
	if pl.expect == nil {
		return nil
	}
	for _, text := range texts {
		if found, err := pl.expect.Match(text); found || err != nil {
			return err
		}
	}
	return pl.mismatchError(texts...)
}

func (pl *compiledCheck) mismatchError(texts ...[]byte) error {
	var sample string
	if len(texts) > 0 {
		sample = string(texts[0])
	}
	return fmt.Errorf("no match for /%v/ in: %s", pl.expect, cmp.Or(sample, "(nothing)"))
}
