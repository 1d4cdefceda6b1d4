package keepalived

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// readChecks adds the checkers of a real server to the file and returns their names.
func (r *reader) readChecks(real *Statement) (names []string) {
	for _, n := range real.ChildrenNamed("TCP_CHECK", "HTTP_GET", "SSL_GET", "SMTP_CHECK", "DNS_CHECK", "MISC_CHECK", "UDP_CHECK", "PING_CHECK") {
		if len(n.Args) > 0 {
			r.Remarkf(n.At, "%s: the text after the checker's name is ignored, as in keepalived", n.Name)
		}
		add := func(block *Statement, kind string, p health.Protocol) {
			c := r.readCommonOptions(block, n.Name)
			r.file.WaiveVerification(kind, p)
			c.SetProtocol(kind, p)
			names = append(names, r.file.AddCheck(c))
		}
		switch n.Name {
		case "TCP_CHECK":
			add(n, "connect", &health.Plain{})
		case "PING_CHECK":
			add(n, "ping", &health.Ping{})
		case "UDP_CHECK":
			add(n, "udp", r.readUDP(n))
		case "MISC_CHECK":
			if n.LastChild("misc_path").Arg(0) == "" {
				r.Remarkf(n.At, "a MISC_CHECK without misc_path is left out, as in keepalived")
				continue
			}
			if user, runs := r.decideScriptUser(n.LastChild("misc_path"), r.readUser(n.LastChild("user"), 0)); runs {
				add(n, "program", r.readProgram(n, user))
			}
		case "DNS_CHECK":
			add(n, "dns", &health.DNS{Name: r.readText(n.LastChild("name")), Type: strings.ToUpper(cmp.Or(r.readText(n.LastChild("type")), "SOA"))})
		case "SMTP_CHECK":
			for _, host := range r.subBlocksOrSelf(n, "host") {
				add(host, "smtp", &health.SMTP{Helo: r.readText(n.LastChild("helo_name"))})
			}
		case "HTTP_GET":
			for _, url := range r.subBlocksOrSelf(n, "url") {
				add(url, "http", r.readHTTP(url, nil))
			}
		case "SSL_GET":
			for _, url := range r.subBlocksOrSelf(n, "url") {
				add(url, "https", r.readHTTP(url, r.readTLS()))
			}
		}
	}
	return names
}

// subBlocksOrSelf returns the inner blocks that each become a check, or else the checker
// itself.
func (r *reader) subBlocksOrSelf(checker *Statement, name string) []*Statement {
	if found := checker.ChildrenNamed(name); len(found) > 0 {
		return found
	}
	if name == "url" {
		r.Remarkf(checker.At, "%s has no url and is run all the same; keepalived leaves it out", checker.Name)
	}
	return []*Statement{checker}
}

// readCommonOptions reads the options that all checkers have.
func (r *reader) readCommonOptions(n *Statement, checker string) *settings.Check {
	c := &settings.Check{Start: n.At}
	r.readTiming(c, n, checker)
	if checker == "MISC_CHECK" {
		return c
	}
	c.Address, c.Port = r.readText(n.findInherited("connect_ip")), uint16(r.readNumber(n.findInherited("connect_port"), 16, 0))
	c.Interface, c.Mark = r.readText(n.findInherited("bind_if")), r.readNumber(n.findInherited("fwmark"), 32, 0)
	if source := n.findInherited("bindto"); r.readText(source) != "" {
		c.Source = settings.StringList{r.readText(source)}
		c.RecordKeyLine("source", source.At)
	}
	return c
}

// readTiming sets the timing of a check. The defaults are default_retry and
// default_delay_before_retry in keepalived's check/*.c.
func (r *reader) readTiming(c *settings.Check, n *Statement, checker string) {
	interval := r.readSeconds(n.findInherited("delay_loop"), time.Minute)
	retries := uint32(1)
	pause := time.Second
	switch checker {
	case "HTTP_GET", "SSL_GET":
		pause = 3 * time.Second
	case "DNS_CHECK":
		retries = 3
		pause = interval
	case "MISC_CHECK":
		retries = 0
	}
	var timeout time.Duration
	if checker == "MISC_CHECK" {
		timeout = r.readSeconds(n.LastChild("misc_timeout"), interval)
	} else {
		timeout = r.readSeconds(n.findInherited("connect_timeout"), 5*time.Second)
	}
	retryNames := []string{"retry"}
	// keepalived knows the old name only in HTTP_GET and SSL_GET. A checkd that reads the
	// file itself takes it everywhere, so that an upgrade does not change its timing.
	if !r.file.ReplacesVRRP || checker == "HTTP_GET" || checker == "SSL_GET" {
		retryNames = append(retryNames, "nb_get_retry")
	}
	retries = r.readNumber(n.findInherited(retryNames...), 16, retries)
	c.SetTiming(interval, timeout, 1+int(retries))
	if delay := n.findInherited("delay_before_retry"); retries > 0 {
		c.RetryInterval = new(config.Duration(r.readRetryPause(delay, pause)))
	}
}

// readRetryPause reads delay_before_retry, which may be 0 unlike keepalived's other times.
func (r *reader) readRetryPause(n *Statement, otherwise time.Duration) time.Duration {
	const shortest, longest = 10 * time.Millisecond, time.Hour
	if n != nil && strings.Trim(n.Arg(0), "0.") == "" {
		return shortest
	}
	return min(max(r.readSeconds(n, otherwise), shortest), longest)
}

var (
	digestPattern = regexp.MustCompile(`^[[:xdigit:]]{32}$`)
	statusPattern = regexp.MustCompile(`^[1-5]\d\d(-[1-5]\d\d)?$`)
)

var regexFlags = map[string]string{"caseless": "(?i)", "dotall": "(?s)", "multiline": "(?m)", "ungreedy": "(?U)"}

func (r *reader) readHTTP(url *Statement, tls *health.TLS) *health.HTTP {
	p := &health.HTTP{
		Path: r.readText(url.LastChild("path")), Host: r.readText(url.findInherited("virtualhost")),
		MD5: r.readText(url.LastChild("digest")), Expect: r.readText(url.LastChild("regex")), TLS: tls,
	}
	for _, n := range url.ChildrenNamed("status_code") {
		for _, code := range n.Args {
			if statusPattern.MatchString(code) {
				p.Status = strings.TrimSpace(p.Status + " " + code)
			} else {
				r.Remarkf(n.At, "status_code %q is no status and is ignored, as in keepalived", code)
			}
		}
	}
	if p.MD5 != "" && !digestPattern.MatchString(p.MD5) {
		p.MD5 = ""
		r.Remarkf(url.LastChild("digest").At, "digest is not 32 hexadecimal digits and is ignored, as in keepalived")
	}
	if p.Expect == "" {
		return p
	}
	for _, n := range url.ChildrenNamed("regex_options") {
		for _, option := range n.Args {
			p.Expect = regexFlags[option] + p.Expect
			if regexFlags[option] == "" {
				r.Remarkf(n.At, "regex option %s is not taken", option)
			}
		}
	}
	if url.LastChild("regex_no_match") != nil {
		p.Expect, p.Reject = "", p.Expect
	}
	return p
}

func (r *reader) readTLS() *health.TLS {
	cert := r.readText(r.sslBlock.LastChild("certificate"))
	if cert == "" {
		return nil
	}
	return &health.TLS{Cert: cert, Key: cmp.Or(r.readText(r.sslBlock.LastChild("key")), cert)}
}

func (r *reader) readUDP(n *Statement) *health.UDP {
	reply := n.LastChild("require_reply")
	p := &health.UDP{Reply: reply != nil, Payload: hexDigits(n.LastChild("payload"))}
	if content := hexDigits(reply); r.file.IsImporting {
		p.ExpectHex = content
	} else if content != "" {
		r.Remarkf(reply.At, `the content of require_reply is not taken: any reply passes; "checkd import" converts it to expect_hex`)
	}
	return p
}

// hexDigits returns the arguments as whole bytes. keepalived reads "12f" as 12 0f.
func hexDigits(n *Statement) (digits string) {
	if n == nil {
		return ""
	}
	for group := range strings.FieldsSeq(strings.Join(n.Args, " ")) {
		if last := len(group) - 1; last%2 == 0 {
			group = group[:last] + "0" + group[last:]
		}
		digits += group
	}
	return digits
}

func (r *reader) readProgram(n *Statement, user string) *health.Program {
	path := n.LastChild("misc_path")
	p := &health.Program{Convention: health.Keepalived, Run: r.readText(path), User: user}
	r.RemarkOnShellSyntax(path.At, p.Run)
	if dynamic := n.LastChild("misc_dynamic"); dynamic != nil {
		p.Load = true
		r.Remarkf(dynamic.At, "misc_dynamic cannot exceed the server's weight; set that to the most that the program asks for")
	}
	return p
}
