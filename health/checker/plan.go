package checker

import (
	"cmp"
	"fmt"
	"strings"

	"saru/health"
	"saru/internal/checkspec"
	"saru/internal/clientpath"
)

// An exchange is the dialogue of one protocol. It returns nil if the server is healthy.
type exchange func(*session) error

// A plan is a check that is ready to run. The check's probes share it.
type plan struct {
	exchange exchange
	open     opener
	connects int             // see health.Check; 0 unless the check uses TCP
	expect   *health.Pattern // nil for none
	tls      *tlsSettings
	secrets  []string

	// speaksFirst is true if checkd sends data on each of the check's TCP connections
	// before it waits for any. It is false if the server greets.
	speaksFirst bool
}

func newPlan(c *health.Check) *plan {
	pl := new(plan)
	pl.open = pl.openSocket
	filled, hasSecretFiles, err := checkspec.WithDummySecrets(c)
	if err == nil {
		if pl.exchange = pl.prepare(filled); pl.exchange == nil {
			err = fmt.Errorf("unknown kind of check %q", c.Kind)
		}
	}
	if err != nil {
		return &plan{exchange: func(*session) error { return localError{err} }}
	}
	if pl.speaksFirst = speaksFirst(c); checkspec.AllowsPlainConnects(c) {
		pl.connects = c.Connects
	}
	if c.ProxyProtocol != "" {
		pl.open = withProxyHeader(pl.open)
	}
	if pl.secrets = longestFirst(pl.secrets); hasSecretFiles {
		pl.secrets = nil // hiding the stand-ins would garble the name of a file that is missing
		pl.exchange = withSecretFiles(pl, c)
	}
	return pl
}

// prepare takes the parameters of a valid check, and returns its exchange.
func (pl *plan) prepare(c *health.Check) exchange {
	switch p := c.Protocol.(type) {
	case *health.Plain:
		return map[string]exchange{"connect": (*session).connect, "nntp": (*session).nntp}[c.Kind]
	case *health.Path:
		return with(clientpath.NewProber(), (*session).path)
	case *health.Ping:
		return with(p, (*session).ping)
	case *health.TCP:
		pl.expect, pl.tls, pl.secrets = compile(p.Expect), newTLSSettings(p.TLS), stepSecrets([]health.Step{{Send: p.Send}})
		if p.Steps == nil {
			return with(p, (*session).tcp)
		}
		pl.secrets = stepSecrets(*p.Steps)
		return with(newStepsCheck(p), (*session).steps)
	case *health.UDP:
		pl.expect = compile(p.Expect)
		return with(p, (*session).udp)
	case *health.HTTP:
		pl.expect, pl.tls, pl.secrets = compile(p.Expect), newTLSSettings(p.TLS), httpSecrets(p)
		if p.HTTP2 {
			pl.tls.ALPN = alpnHTTP2
		}
		return with(newHTTPCheck(c.Kind, p), (*session).http)
	case *health.GRPC:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), headerSecrets(p.Headers)
		pl.tls.ALPN = alpnHTTP2
		return with(newGRPCCheck(p), (*session).grpc)
	case *health.SMTP:
		pl.tls = newTLSSettings(p.TLS)
		return with(p, (*session).smtp)
	case *health.Mailbox:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), spellings(p.Password)
		if strings.HasPrefix(c.Kind, "pop") {
			return with(p, (*session).pop)
		}
		return with(p, (*session).imap)
	case *health.FTP:
		pl.expect, pl.tls, pl.secrets = compile(p.Expect), newTLSSettings(p.TLS), spellings(p.Password)
		return with(p, (*session).ftp)
	case *health.LDAP:
		pl.expect, pl.tls, pl.secrets = compile(p.Expect), newTLSSettings(p.TLS), spellings(p.Password)
		return with(p, (*session).ldap)
	case *health.DNS:
		pl.expect = compile(p.Expect)
		return with(p, (*session).dns)
	case *health.SQL:
		pl.tls, pl.secrets = newTLSSettings(p.TLS), spellings(p.Password)
		return map[string]exchange{
			"mysql": with(p, (*session).mysql), "pgsql": with(p, (*session).postgres), "oracle": with(p, (*session).oracle),
		}[c.Kind]
	case *health.RADIUS:
		return with(p, (*session).radius)
	case *health.SIP:
		return with(p, (*session).sip)
	case *health.Agent:
		pl.secrets = secretWords(p.Send)
		return with(p, (*session).agent)
	case *health.Program:
		pl.secrets = append(secretValues(p.Env), secretWords(p.Run)...)
		return with(p, (*session).program)
	}
	return nil
}

func speaksFirst(c *health.Check) bool {
	switch p := c.Protocol.(type) {
	case *health.HTTP, *health.GRPC, *health.LDAP, *health.DNS, *health.SIP:
		return true
	case *health.TCP:
		// Without steps the check sends a text, or at least the end of its data.
		return p.Steps == nil || p.TLS != nil || (*p.Steps)[0].Send+(*p.Steps)[0].SendHex != ""
	case *health.Agent:
		return p.Send != ""
	case *health.Mailbox:
		return strings.HasSuffix(c.Kind, "s") // the client begins a TLS handshake
	case *health.SQL:
		return c.Kind != "mysql"
	}
	return false
}

func with[P any](parameters P, method func(*session, P) error) exchange {
	return func(s *session) error { return method(s, parameters) }
}

// compile returns a validated pattern, or nil for the empty one.
func compile(source string) *health.Pattern {
	if source == "" {
		return nil
	}
	p, _ := health.CompilePattern(source)
	return p
}

// expected returns nil if the check expects nothing, or if one of the texts matches.
func (pl *plan) expected(texts ...[]byte) error {
	if pl.expect == nil {
		return nil
	}
	for _, text := range texts {
		if found, err := pl.expect.Match(text); found || err != nil {
			return err
		}
	}
	return pl.mismatch(texts...)
}

func (pl *plan) mismatch(texts ...[]byte) error {
	var sample string
	if len(texts) > 0 {
		sample = string(texts[0])
	}
	return fmt.Errorf("no match for /%v/ in: %s", pl.expect, cmp.Or(sample, "(nothing)"))
}
