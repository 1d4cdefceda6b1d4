package checker

import (
	"cmp"
	"fmt"
	"strings"

	"saru/health"
	"saru/internal/check/checkspec"
	"saru/internal/netif"
)

// A protocolFunc talks to the server in the protocol of one kind of check. It returns nil if
// the server is healthy.
type protocolFunc func(*session) error

// A compiledCheck is a check that is ready to run. All targets of the check share it.
type compiledCheck struct {
	runProtocol protocolFunc
	openConn    connectFunc
	// connectsBetweenFullChecks is health.Check.Connects, or 0 unless the check uses TCP.
	connectsBetweenFullChecks int
	// expectPattern is nil if the check expects nothing.
	expectPattern *health.Pattern
	tls           *tlsSettings
	// maySendSecretOverTLS is true if the check verifies its server unless it sets verify.
	maySendSecretOverTLS bool
	// secretsToRedact are the texts that must not appear in Result.Cause.
	secretsToRedact []string
	// interfaceResolver finds an interface whose network had no address when the file was read.
	interfaceResolver *netif.Resolver

	// clientSpeaksFirst is true if checkd sends data on each of the check's TCP connections
	// before it waits for any. It is false if the server greets.
	clientSpeaksFirst bool
}

func compileCheck(c *health.Check) *compiledCheck {
	cc := new(compiledCheck)
	cc.openConn = cc.openSocket
	filled, hasSecretFiles, err := checkspec.WithDummySecrets(c)
	if err == nil {
		cc.runProtocol = cc.compileProtocol(filled)
		if cc.runProtocol == nil {
			err = fmt.Errorf("unknown kind of check %q", c.Kind)
		}
	}
	if err != nil {
		return &compiledCheck{interfaceResolver: new(netif.Resolver), runProtocol: func(*session) error { return localError{err} }}
	}
	cc.interfaceResolver = new(netif.Resolver)
	cc.clientSpeaksFirst = clientSpeaksFirst(c)
	cc.maySendSecretOverTLS = checkspec.MaySendSecretOverTLS(c)
	if checkspec.AllowsPlainConnects(c) {
		cc.connectsBetweenFullChecks = c.Connects
	}
	if c.Kind == "mysql" {
		cc.openConn = withResetUntilGreeting(cc.openConn)
	}
	if c.ProxyProtocol != "" {
		cc.openConn = withProxyHeader(cc.openConn)
	}
	cc.secretsToRedact = sortLongestFirst(cc.secretsToRedact)
	if hasSecretFiles {
		// Hiding the dummy secrets would garble the name of a file that is missing.
		cc.secretsToRedact = nil
		cc.runProtocol = withSecretFiles(cc, c)
	}
	return cc
}

// compileProtocol stores the patterns, TLS settings and secrets of a valid check, and returns
// the function that speaks its protocol, or nil for an unknown kind. Each type of check has
// its case here.
func (cc *compiledCheck) compileProtocol(c *health.Check) protocolFunc {
	switch p := c.Protocol.(type) {
	case *health.Plain:
		return map[string]protocolFunc{"connect": (*session).checkConnect, "nntp": (*session).checkNNTP}[c.Kind]
	case *health.Path:
		return (*session).checkPath
	case *health.Ping:
		return bindProtocolParameters(p, (*session).checkPing)
	case *health.TCP:
		cc.expectPattern = compilePattern(p.Expect)
		cc.tls = newTLSSettings(p.TLS)
		cc.secretsToRedact = guessSecretsInSteps([]health.Step{{Send: p.Send}})
		if p.Steps == nil {
			return bindProtocolParameters(p, (*session).checkTCP)
		}
		cc.secretsToRedact = guessSecretsInSteps(*p.Steps)
		return bindProtocolParameters(newDialogueCheck(p), (*session).checkDialogue)
	case *health.UDP:
		cc.expectPattern = compilePattern(p.Expect)
		return bindProtocolParameters(p, (*session).checkUDP)
	case *health.HTTP:
		cc.expectPattern = compilePattern(p.Expect)
		cc.tls = newTLSSettings(p.TLS)
		cc.secretsToRedact = secretsOfHTTPCheck(p)
		if p.HTTP2 {
			cc.tls.ALPN = alpnHTTP2
		}
		return bindProtocolParameters(newHTTPCheck(c.Kind, p), (*session).checkHTTP)
	case *health.GRPC:
		cc.tls, cc.secretsToRedact = newTLSSettings(p.TLS), guessSecretsInHeaders(p.Headers)
		cc.tls.ALPN = alpnHTTP2
		return bindProtocolParameters(newGRPCCheck(p), (*session).checkGRPC)
	case *health.SMTP:
		cc.tls = newTLSSettings(p.TLS)
		return bindProtocolParameters(p, (*session).checkSMTP)
	case *health.Mailbox:
		cc.tls, cc.secretsToRedact = newTLSSettings(p.TLS), secretEncodings(p.Password)
		if strings.HasPrefix(c.Kind, "pop") {
			return bindProtocolParameters(p, (*session).checkPOP)
		}
		return bindProtocolParameters(p, (*session).checkIMAP)
	case *health.FTP:
		cc.expectPattern = compilePattern(p.Expect)
		cc.tls = newTLSSettings(p.TLS)
		cc.secretsToRedact = secretEncodings(p.Password)
		return bindProtocolParameters(p, (*session).checkFTP)
	case *health.LDAP:
		cc.expectPattern = compilePattern(p.Expect)
		cc.tls = newTLSSettings(p.TLS)
		cc.secretsToRedact = secretEncodings(p.Password)
		return bindProtocolParameters(p, (*session).checkLDAP)
	case *health.DNS:
		cc.expectPattern = compilePattern(p.Expect)
		return bindProtocolParameters(p, (*session).checkDNS)
	case *health.SQL:
		cc.tls, cc.secretsToRedact = newTLSSettings(p.TLS), secretEncodings(p.Password)
		return map[string]protocolFunc{
			"mysql": bindProtocolParameters(p, (*session).checkMySQL), "pgsql": bindProtocolParameters(p, (*session).checkPostgres), "oracle": bindProtocolParameters(p, (*session).checkOracle),
		}[c.Kind]
	case *health.RADIUS:
		return bindProtocolParameters(p, (*session).checkRADIUS)
	case *health.SIP:
		return bindProtocolParameters(p, (*session).checkSIP)
	case *health.Agent:
		cc.secretsToRedact = guessSecretsInText(p.Send)
		return bindProtocolParameters(p, (*session).checkAgent)
	case *health.Program:
		cc.secretsToRedact = append(guessSecretsInEnv(p.Env), guessSecretsInText(p.Run)...)
		return bindProtocolParameters(p, (*session).checkProgram)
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

func bindProtocolParameters[P any](parameters P, method func(*session, P) error) protocolFunc {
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
func (cc *compiledCheck) matchExpected(texts ...[]byte) error {
	if cc.expectPattern == nil {
		return nil
	}
	for _, text := range texts {
		if found, err := cc.expectPattern.Match(text); found || err != nil {
			return err
		}
	}
	return cc.mismatchError(texts...)
}

func (cc *compiledCheck) mismatchError(texts ...[]byte) error {
	var sample string
	if len(texts) > 0 {
		sample = string(texts[0])
	}
	return fmt.Errorf("no match for /%v/ in: %s", cc.expectPattern, cmp.Or(sample, "(nothing)"))
}
