package ldirectord

import (
	"cmp"
	"encoding/hex"
	"math"
	"net/netip"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
)

var serviceNames = strings.Fields(`dns ftp http https http_proxy imap imaps ldap ldaps mysql nntp none oracle
	pgsql pop pops radius simpletcp sip smtp submission`)

// defaultService returns the service that ldirectord assumes for a port. Kinds of checks that
// only checkd has do not count: with them an old file would change its meaning.
func defaultService(port uint16) string {
	for _, name := range serviceNames {
		if port != 0 && settings.StandardPort(name) == port {
			return name
		}
	}
	return "none"
}

// A requestReceive holds the directives request and receive, of a virtual service or of one
// real server: what a check sends, and what it expects.
type requestReceive struct{ request, receive string }

// A checkVariant is all that the checks of one virtual service's servers can differ in.
type checkVariant struct {
	requestReceive
	port uint16
}

// A checkBuilder makes the checks of one virtual service.
type checkBuilder struct {
	*reader
	*virtualSection
	checktype, service string
	// transport is "tcp", "udp", or "" for a mark.
	transport             string
	port, connectOnlyRuns uint16
	checkNamesByVariant   map[checkVariant][]string
}

func (r *reader) newCheckBuilder(v *virtualSection, port uint16, transport string) *checkBuilder {
	c := &checkBuilder{
		reader: r, virtualSection: v, transport: transport, checkNamesByVariant: map[checkVariant][]string{},
		service: cmp.Or(r.readChoice(v.directives["service"], serviceNames...), defaultService(port)),
		port:    uint16(r.readNumber(v.directives["checkport"], 1, math.MaxUint16)),
	}
	d := v.directives["checktype"]
	if leadingDigits.MatchString(d.value) {
		c.connectOnlyRuns = uint16(r.readNumber(d, 0, math.MaxUint16))
	} else {
		c.checktype = r.readChoice(d, "negotiate", "connect", "ping", "external", "external-perl", "on", "off")
	}
	switch c.checktype {
	case "off":
		r.Remarkf(d.at, "checktype=off: the real servers are left out")
	case "external-perl":
		r.Remarkf(d.at, "external-perl is read as external; the file must be executable")
	}
	return c
}

// checksFor returns the names of a real server's checks: one, or none.
func (c *checkBuilder) checksFor(address string, e requestReceive) []string {
	v := checkVariant{e, c.port}
	// This follows ldirectord's ld_checkport.
	if _, port, _ := settings.SplitPort(address); port == 0 {
		v.port = cmp.Or(v.port, settings.StandardPort(c.service))
	}
	names, ok := c.checkNamesByVariant[v]
	if ok {
		return names
	}
	if kind, protocol := c.protocol(e); protocol != nil {
		check := &settings.Check{Start: c.virtualDirective.at, Port: v.port, ConnectOnlyRuns: c.connectOnlyRuns}
		check.RecordKeyLine(kind, cmp.Or(c.directives["receive"], c.directives["checkcommand"], c.virtualDirective).at)
		c.file.WaiveVerification(kind, protocol)
		check.SetProtocol(kind, protocol)
		check.SetTiming(c.interval(), c.timeout(kind), max(c.readNumber(c.ownOrGlobalDirective(c.virtualSection, "failurecount"), 1, 1000), 1))
		names = []string{c.file.AddCheck(check)}
	}
	c.checkNamesByVariant[v] = names
	return names
}

func (c *checkBuilder) interval() time.Duration {
	if d, ok := c.directives["checkinterval"]; ok && !c.isYes(c.globalDirectives["fork"]) {
		c.Remarkf(d.at, "this checkinterval is used; ldirectord ignores it without fork=yes")
	}
	return cmp.Or(c.readSeconds(c.ownOrGlobalDirective(c.virtualSection, "checkinterval"), 1), 10*time.Second)
}

// timeout returns the timeout for a kind of check. As in ldirectord's ld_setup, checktimeout
// and negotiatetimeout each stand in for the other if that is missing.
func (c *checkBuilder) timeout(kind string) time.Duration {
	name := "negotiatetimeout"
	other := "checktimeout"
	standard := 30 * time.Second
	switch kind {
	case "connect", "ping", "program", "ldap", "ldaps", "radius":
		name, other = other, name
		standard = 5 * time.Second
	}
	return cmp.Or(c.readSeconds(cmp.Or(c.directives[name], c.directives[other], c.globalDirectives[name], c.globalDirectives[other]), 1), standard)
}

func (c *checkBuilder) protocol(e requestReceive) (kind string, p health.Protocol) {
	switch c.checktype {
	case "on":
		return "", nil
	case "connect", "ping":
		return c.reachabilityCheck()
	case "external", "external-perl":
		return "program", &health.Program{Run: cmp.Or(c.directives["checkcommand"].value, "/bin/true"), Convention: health.Ldirectord}
	}
	p = c.negotiateProtocol(e)
	switch c.service {
	case "simpletcp":
		return cmp.Or(c.transport, "tcp"), p
	case "mysql", "pgsql", "oracle", "radius":
		if p.Validate() != nil {
			c.Remarkf(c.virtualDirective.at, "service=%s lacks its login or secret and could never pass; read as checktype=connect", c.service)
			return c.reachabilityCheck()
		}
	case "none":
		if c.connectOnlyRuns > 0 {
			return c.reachabilityCheck()
		}
		if c.directives["service"].value == "" {
			c.Remarkf(c.virtualDirective.at, "these real servers are not checked; set service or checktype")
		}
	}
	return c.service, p
}

func (c *checkBuilder) reachabilityCheck() (kind string, p health.Protocol) {
	if c.transport == "udp" || c.checktype == "ping" {
		return "ping", &health.Ping{Tries: uint8(c.readNumber(c.ownOrGlobalDirective(c.virtualSection, "checkcount"), 1, math.MaxUint8))}
	}
	return "connect", &health.Plain{}
}

func (c *checkBuilder) negotiateProtocol(e requestReceive) health.Protocol {
	request := strings.TrimPrefix(e.request, "/")
	user, password := c.directives["login"].value, c.directives["passwd"].value
	switch c.service {
	case "http", "https", "http_proxy":
		if !strings.HasPrefix(request, "http://") && !strings.HasPrefix(request, "https://") {
			request = "/" + request
		}
		method := strings.ToUpper(c.readChoice(c.directives["httpmethod"], "get", "head"))
		return &health.HTTP{Method: method, Path: request, Host: c.directives["virtualhost"].value, Expect: e.receive, Follow: true}
	case "smtp", "submission":
		return &health.SMTP{}
	case "pop", "pops", "imap", "imaps":
		return &health.Mailbox{User: user, Password: password}
	case "ftp":
		if request != "" {
			request = "/" + request
		}
		return &health.FTP{User: user, Password: password, Path: request, Expect: e.receive}
	case "nntp":
		return &health.Plain{}
	case "ldap", "ldaps":
		return &health.LDAP{User: user, Password: password, Base: request, Expect: e.receive}
	case "dns":
		p := &health.DNS{Name: request, Expect: e.receive, TCP: c.transport == "tcp"}
		if _, err := netip.ParseAddr(request); err == nil {
			p.Type = "PTR"
		}
		return p
	case "mysql", "pgsql", "oracle":
		return &health.SQL{User: user, Password: password, Database: c.directives["database"].value, Query: request}
	case "radius":
		return &health.RADIUS{User: user, Password: password, Secret: c.directives["secret"].value}
	case "sip":
		return &health.SIP{User: user, TCP: c.transport == "tcp"}
	case "simpletcp":
		request = strings.ReplaceAll(request, `\n`, "\n")
		// Despite its name, simpletcp uses the virtual's protocol.
		if c.transport == "udp" {
			return &health.UDP{Payload: hex.EncodeToString([]byte(request)), Expect: e.receive}
		}
		return &health.TCP{Send: request, Expect: e.receive}
	}
	return nil
}
