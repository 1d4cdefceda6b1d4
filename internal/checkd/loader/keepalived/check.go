package keepalived

import (
	"cmp"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
)

// checks adds the checkers of a real server to the file and returns their names.
func (r *reader) checks(real *node) (names []string) {
	for _, n := range real.all("TCP_CHECK", "HTTP_GET", "SSL_GET", "SMTP_CHECK", "DNS_CHECK", "MISC_CHECK", "UDP_CHECK", "PING_CHECK") {
		if len(n.args) > 0 {
			r.Errorf(n.at, `%s: unexpected %q; write "{" after the checker's name`, n.name, n.arg(0))
		}
		add := func(block *node, kind string, p health.Protocol) {
			c := r.common(block, n.name)
			c.SetProtocol(kind, p)
			names = append(names, r.file.AddCheck(c))
		}
		switch n.name {
		case "TCP_CHECK":
			add(n, "connect", &health.Plain{})
		case "PING_CHECK":
			add(n, "ping", &health.Ping{})
		case "UDP_CHECK":
			add(n, "udp", r.udp(n))
		case "MISC_CHECK":
			add(n, "program", r.program(n))
		case "DNS_CHECK":
			add(n, "dns", &health.DNS{Name: r.text(n.get("name")), Type: strings.ToUpper(cmp.Or(r.text(n.get("type")), "SOA"))})
		case "SMTP_CHECK":
			for _, host := range r.parts(n, "host") {
				add(host, "smtp", &health.SMTP{Helo: r.text(n.get("helo_name"))})
			}
		case "HTTP_GET":
			for _, url := range r.parts(n, "url") {
				add(url, "http", r.http(url, nil))
			}
		case "SSL_GET":
			for _, url := range r.parts(n, "url") {
				add(url, "https", r.http(url, r.tls()))
			}
		}
	}
	return names
}

// parts returns the inner blocks that each become a check, or else the checker itself.
func (r *reader) parts(checker *node, name string) []*node {
	if found := r.blocks(checker, name); len(found) > 0 {
		return found
	}
	return []*node{checker}
}

// common reads the options that all checkers have.
func (r *reader) common(n *node, checker string) *settings.Check {
	c := &settings.Check{Origin: settings.Origin{Start: n.at}}
	retry := n.inherit("retry", "nb_get_retry")
	if retry != nil && retry.name == "nb_get_retry" && !strings.HasSuffix(retry.parent.name, "_GET") {
		r.Remarkf(retry.at, "nb_get_retry is read as retry; keepalived ignores it here")
	}
	interval := r.seconds(n.inherit("delay_loop"), time.Minute)
	retries := uint32(1)
	switch checker {
	case "DNS_CHECK":
		retries = 3
	case "MISC_CHECK":
		c.SetTiming(interval, r.seconds(n.get("misc_timeout"), interval), 1+int(r.number(retry, 16, 0)))
		return c
	}
	c.SetTiming(interval, r.seconds(n.inherit("connect_timeout"), 5*time.Second), 1+int(r.number(retry, 16, retries)))
	c.Address, c.Port = r.text(n.inherit("connect_ip")), uint16(r.number(n.inherit("connect_port"), 16, 0))
	c.Interface, c.Mark = r.text(n.inherit("bind_if")), r.number(n.inherit("fwmark"), 32, 0)
	if source := n.inherit("bindto"); source != nil {
		c.Source = settings.List{r.text(source)}
		c.Record("source", source.at)
	}
	return c
}

var regexFlags = map[string]string{"caseless": "(?i)", "dotall": "(?s)", "multiline": "(?m)", "ungreedy": "(?U)"}

func (r *reader) http(url *node, tls *health.TLS) *health.HTTP {
	p := &health.HTTP{
		Path: r.text(url.get("path")), Host: r.text(url.inherit("virtualhost")),
		MD5: r.text(url.get("digest")), Expect: r.text(url.get("regex")), TLS: tls,
	}
	for _, n := range url.all("status_code") {
		p.Status = strings.TrimSpace(p.Status + " " + strings.Join(n.args, " "))
	}
	if p.Expect == "" {
		return p
	}
	for _, n := range url.all("regex_options") {
		for _, option := range n.args {
			if p.Expect = regexFlags[option] + p.Expect; regexFlags[option] == "" {
				r.Remarkf(n.at, "regex option %s is not taken", option)
			}
		}
	}
	if url.get("regex_no_match") != nil {
		p.Expect, p.Reject = "", p.Expect
	}
	return p
}

func (r *reader) tls() *health.TLS {
	cert := r.text(r.ssl.get("certificate"))
	if cert == "" {
		return nil
	}
	return &health.TLS{Cert: cert, Key: cmp.Or(r.text(r.ssl.get("key")), cert)}
}

func (r *reader) udp(n *node) *health.UDP {
	reply := n.get("require_reply")
	p := &health.UDP{Reply: reply != nil, Payload: hexDigits(n.get("payload"))}
	if content := hexDigits(reply); r.file.Converting {
		p.ExpectHex = content
	} else if content != "" {
		r.Remarkf(reply.at, `the content of require_reply is not taken: any reply passes; "checkd import" converts it to expect_hex`)
	}
	return p
}

// hexDigits returns the arguments as whole bytes. keepalived reads "12f" as 12 0f.
func hexDigits(n *node) (digits string) {
	if n == nil {
		return ""
	}
	for group := range strings.FieldsSeq(strings.Join(n.args, " ")) {
		if last := len(group) - 1; last%2 == 0 {
			group = group[:last] + "0" + group[last:]
		}
		digits += group
	}
	return digits
}

func (r *reader) program(n *node) *health.Program {
	p := &health.Program{Convention: health.Keepalived, User: r.user(n.get("user"), 0)}
	if path := n.get("misc_path"); path != nil {
		p.Run = r.text(path)
		r.WarnOfShell(path.at, p.Run)
	}
	if dynamic := n.get("misc_dynamic"); dynamic != nil {
		p.Load = true
		r.Remarkf(dynamic.at, "misc_dynamic cannot exceed the server's weight; set that to the most that the program asks for")
	}
	return p
}
