package settings

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/check/checkspec"
)

// An ineffectiveKeyReport reports the keys of one check that would have no effect. Keys that
// version 0.2.0 accepted get a remark, so that its files still load. The others are refused.
type ineffectiveKeyReport struct {
	*Report
	checkKind string
	// at is where the file has the protocol's key.
	at FileLine
}

func (r ineffectiveKeyReport) refuseIf(when bool, text string) {
	if when {
		r.Errorf(r.at, "%s: %s", r.checkKind, text)
	}
}

func (r ineffectiveKeyReport) remarkIf(when bool, text string) {
	if when {
		r.Remarkf(r.at, "%s: %s", r.checkKind, text)
	}
}

// reportIneffectiveKeys reports the keys of a valid check that would have no effect. filled is
// the check's protocol with dummy secrets.
func (b *builder) reportIneffectiveKeys(c *health.Check, filled health.Protocol, f *Check) {
	b.reportIneffectiveCommonKeys(c, f)
	r := ineffectiveKeyReport{b.Report, c.Kind, f.KeyLine(c.Kind)}
	r.remarkIf(checkspec.HasPlaceholderWithoutFiles(c), "a text has ${...}, which stays as it is; to fill in a secret, name its file in secret_files")
	if t := checkspec.TLSOf(c); t != nil && t.CA != "" {
		r.refuseIf(!t.RequiresVerification() && !checkspec.VerifiesByDefault(c), "tls: ca_file needs verify = true in a check without a secret")
	}
	switch p := c.Protocol.(type) {
	case *health.HTTP:
		r.checkHTTPKeys(filled.(*health.HTTP))
	case *health.GRPC:
		r.refuseIf(p.TLS != nil && p.TLS.ALPN != "", "gRPC always offers h2; remove alpn")
		r.refuseIf(hasHeader(p.Headers, "TE"), "gRPC sets the header TE; remove it")
	case *health.SMTP:
		r.checkStartTLS(p.StartTLS, p.TLS)
	case *health.Mailbox:
		r.checkStartTLS(p.StartTLS, p.TLS)
		r.refuseIf(p.PasswordFile != "" && p.User == "", "password_file needs user")
		r.remarkIf(p.Password != "" && p.User == "", "password has no effect without user, so the check does not log in")
	case *health.FTP:
		r.checkStartTLS(p.StartTLS, p.TLS)
		r.remarkIf(p.Expect != "" && p.Path == "", "expect has no effect without path, so only the login is checked")
	case *health.LDAP:
		r.checkStartTLS(p.StartTLS, p.TLS)
		r.refuseIf(p.PasswordFile != "" && p.User == "", "password_file needs user")
		r.remarkIf(p.User != "" && p.Password+p.PasswordFile == "", "user has no effect without password, so the bind is anonymous")
	}
}

// reportIneffectiveCommonKeys reports the keys that all kinds of checks have, such as port or
// source, if they have no effect on this kind.
func (b *builder) reportIneffectiveCommonKeys(c *health.Check, f *Check) {
	switch at := f.KeyLine("proxy_protocol"); {
	case c.ProxyProtocol == "":
	case !checkspec.UsesTCP(c):
		b.Errorf(at, "proxy_protocol needs TCP, which this %s check does not use; remove it", c.Kind)
	default:
		b.validateChoice(&f.SectionOrigin, "proxy_protocol", c.ProxyProtocol, "v1", "v2")
	}
	if c.SecretFiles != nil && len(*c.SecretFiles) == 0 {
		b.Errorf(f.KeyLine("secret_files"), `secret_files is empty; write the likes of { token = "/etc/saru/token" }, or remove it`)
	}
	if c.Connects > 0 && !checkspec.AllowsPlainConnects(c) {
		b.Remarkf(f.KeyLine("connects"), "connects has no effect on this %s check: each run is a full one", c.Kind)
	}
	// The importers fill in some of these keys for every kind, so only written ones count.
	ignored := func(why string, keys ...string) {
		for _, key := range keys {
			if len(f.linesByKey[key]) > 0 {
				b.Remarkf(f.KeyLine(key), "%s has no effect: %s", key, why)
			}
		}
	}
	switch p := c.Protocol.(type) {
	case *health.Ping:
		ignored("ping has no ports", "port")
	case *health.Agent:
		ignored("an agent gives no verdict", "fall", "rise", "damping")
	case *health.Program:
		ignored("a program makes its own connections", "source", "interface", "mark")
		if p.Convention != health.Ldirectord {
			ignored(`a program gets the port only with convention = "ldirectord"`, "port")
		}
		if p.Convention == health.Keepalived {
			ignored(`a program with convention = "keepalived" gets no address`, "address")
		}
	}
}

func (r ineffectiveKeyReport) checkStartTLS(on bool, tls *health.TLS) {
	always := strings.HasSuffix(r.checkKind, "s")
	r.refuseIf(on && always, "this kind begins with TLS; remove starttls, or write "+strings.TrimSuffix(r.checkKind, "s"))
	if on || always || tls == nil {
		return
	}
	if StandardPort(r.checkKind+"s") != 0 {
		r.Errorf(r.at, "%s does not use TLS; write %[1]ss, add starttls = true, or remove tls", r.checkKind)
	} else {
		r.Errorf(r.at, "%s does not use TLS; add starttls = true, or remove tls", r.checkKind)
	}
}

func (r ineffectiveKeyReport) checkHTTPKeys(p *health.HTTP) {
	if r.checkKind == "http" && p.TLS != nil {
		r.Errorf(r.at, "http does not use TLS; write https, or remove tls")
	}
	u, err := url.Parse(p.Path)
	if err != nil || !u.IsAbs() {
		u = new(url.URL)
	}
	proxy := r.checkKind == "http_proxy"
	r.refuseIf(proxy && p.HTTP2, "proxies are checked with HTTP/1.1; remove http2")
	if p.TLS != nil {
		r.refuseIf(p.HTTP2 && p.TLS.ALPN != "", "http2 always offers h2; remove alpn")
		r.refuseIf(!p.HTTP2 && p.TLS.ALPN == "h2", "write http2 = true instead of alpn")
	}
	r.refuseIf(u.User != nil && hasHeader(p.Headers, "Authorization"), "give the login either in the URL or in headers")
	if p.User != "" && proxy {
		r.refuseIf(hasHeader(p.Headers, "Proxy-Authorization"), "give the proxy's login either in user or in headers")
	} else if p.User != "" {
		r.refuseIf(u.User != nil || hasHeader(p.Headers, "Authorization"), "give the login only once: in user, in the URL or in headers")
	}

	for key, value := range map[string]string{"expect": p.Expect, "reject": p.Reject, "md5": p.MD5} {
		r.remarkIf(p.Method == "HEAD" && value != "", key+" sees no page, because the answer to HEAD has no body; use GET")
	}
	// The check has been validated, so this cannot fail.
	statuses, _ := p.Statuses()
	followed := slices.ContainsFunc([]int{301, 302, 303, 307, 308}, func(code int) bool {
		return !slices.ContainsFunc(statuses, func(s [2]int) bool { return s[0] <= code && code <= s[1] })
	})
	r.remarkIf(p.Follow && !followed, "follow has no effect, because status accepts every redirect")
	if proxy {
		r.remarkIf(p.Host != "" && u.Host != "", "host has no effect, because the URL in path names the host")
		r.remarkIf(p.TLS != nil && u.Scheme != "https" && !p.Follow, `tls has no effect unless path begins with "https://"`)
	} else {
		r.remarkIf(cmp.Or(u.Scheme, r.checkKind) != r.checkKind, "the scheme of the URL in path has no effect; the check uses "+r.checkKind)
	}
}

func hasHeader(lines *[]string, name string) bool {
	return slices.ContainsFunc(checkspec.SliceOrNil(lines), func(line string) bool {
		written, _, _ := strings.Cut(line, ":")
		return strings.EqualFold(strings.TrimSpace(written), name)
	})
}
