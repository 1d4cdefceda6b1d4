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

var services = strings.Fields(`dns ftp http https http_proxy imap imaps ldap ldaps mysql nntp none oracle
	pgsql pop pops radius simpletcp sip smtp submission`)

// An exchange is the request and receive of a virtual, or of one real server.
type exchange struct{ request, receive string }

// A variant is all that the checks of one virtual's servers can differ in.
type variant struct {
	exchange
	port uint16
}

// A checker makes the checks of one virtual.
type checker struct {
	*reader
	*virtual
	checktype, service string
	transport          string // "tcp", "udp", or "" for a mark
	port, connects     uint16
	made               map[variant][]string
}

func (r *reader) checker(v *virtual, port uint16, transport string) *checker {
	c := &checker{
		reader: r, virtual: v, transport: transport, made: map[variant][]string{},
		service: cmp.Or(r.choice(v.own["service"], services...), settings.StandardKind(port), "none"),
		port:    uint16(r.number(v.own["checkport"], 1, math.MaxUint16)),
	}
	d := v.own["checktype"]
	if digits.MatchString(d.value) {
		c.connects = uint16(r.number(d, 0, math.MaxUint16))
	} else {
		c.checktype = r.choice(d, "negotiate", "connect", "ping", "external", "external-perl", "on", "off")
	}
	switch c.checktype {
	case "off":
		r.Remarkf(d.at, "checktype=off: the real servers are left out")
	case "external-perl":
		r.Remarkf(d.at, "external-perl is read as external; the file must be executable")
	}
	return c
}

// checks returns the names of a real server's checks: one, or none.
func (c *checker) checks(address string, e exchange) []string {
	v := variant{e, c.port}
	if _, port, _ := settings.SplitPort(address); port == 0 { // as in ld_checkport
		v.port = cmp.Or(v.port, settings.StandardPort(c.service))
	}
	names, ok := c.made[v]
	if ok {
		return names
	}
	if kind, protocol := c.protocol(e); protocol != nil {
		check := &settings.Check{Origin: settings.Origin{Start: c.head.at}, Port: v.port, Connects: c.connects}
		check.Record(kind, cmp.Or(c.own["receive"], c.own["checkcommand"], c.head).at)
		check.SetProtocol(kind, protocol)
		check.SetTiming(c.interval(), c.timeout(kind), max(c.number(c.inherited(c.virtual, "failurecount"), 1, 1000), 1))
		names = []string{c.file.AddCheck(check)}
	}
	c.made[v] = names
	return names
}

func (c *checker) interval() time.Duration {
	if d, ok := c.own["checkinterval"]; ok && !c.yes(c.global["fork"]) {
		c.Remarkf(d.at, "this checkinterval is used; ldirectord ignores it without fork=yes")
	}
	return cmp.Or(c.seconds(c.inherited(c.virtual, "checkinterval"), 1), 10*time.Second)
}

// timeout follows ld_setup: each of the two limits stands in for the other.
func (c *checker) timeout(kind string) time.Duration {
	name, other, standard := "negotiatetimeout", "checktimeout", 30*time.Second
	switch kind {
	case "connect", "ping", "program", "ldap", "ldaps", "radius":
		name, other, standard = other, name, 5*time.Second
	}
	return cmp.Or(c.seconds(cmp.Or(c.own[name], c.own[other], c.global[name], c.global[other]), 1), standard)
}

func (c *checker) protocol(e exchange) (kind string, p health.Protocol) {
	switch c.checktype {
	case "on":
		return "", nil
	case "connect", "ping":
		return c.reachable()
	case "external", "external-perl":
		return "program", &health.Program{Run: cmp.Or(c.own["checkcommand"].value, "/bin/true"), Convention: health.Ldirectord}
	}
	switch p = c.negotiation(e); c.service {
	case "simpletcp":
		return cmp.Or(c.transport, "tcp"), p
	case "mysql", "pgsql", "oracle", "radius":
		if p.Validate() != nil {
			c.Remarkf(c.head.at, "service=%s lacks its login or secret and could never pass; read as checktype=connect", c.service)
			return c.reachable()
		}
	case "none":
		if c.connects > 0 {
			return c.reachable()
		}
		if c.own["service"].value == "" {
			c.Remarkf(c.head.at, "these real servers are not checked; set service or checktype")
		}
	}
	return c.service, p
}

func (c *checker) reachable() (kind string, p health.Protocol) {
	if c.transport == "udp" || c.checktype == "ping" {
		return "ping", &health.Ping{Tries: uint8(c.number(c.inherited(c.virtual, "checkcount"), 1, math.MaxUint8))}
	}
	return "connect", &health.Plain{}
}

func (c *checker) negotiation(e exchange) health.Protocol {
	request := strings.TrimPrefix(e.request, "/")
	user, password := c.own["login"].value, c.own["passwd"].value
	switch c.service {
	case "http", "https", "http_proxy":
		if !strings.HasPrefix(request, "http://") && !strings.HasPrefix(request, "https://") {
			request = "/" + request
		}
		method := strings.ToUpper(c.choice(c.own["httpmethod"], "get", "head"))
		return &health.HTTP{Method: method, Path: request, Host: c.own["virtualhost"].value, Expect: e.receive, Follow: true}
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
		return &health.SQL{User: user, Password: password, Database: c.own["database"].value, Query: request}
	case "radius":
		return &health.RADIUS{User: user, Password: password, Secret: c.own["secret"].value}
	case "sip":
		return &health.SIP{User: user, TCP: c.transport == "tcp"}
	case "simpletcp":
		request = strings.ReplaceAll(request, `\n`, "\n")
		if c.transport == "udp" { // despite its name, the check uses the virtual's protocol
			return &health.UDP{Payload: hex.EncodeToString([]byte(request)), Expect: e.receive}
		}
		return &health.TCP{Send: request, Expect: e.receive}
	}
	return nil
}
