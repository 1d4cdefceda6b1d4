package health

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"

	"saru/internal/base/perlre"
	"saru/internal/config"
)

// A Protocol holds the parameters of one kind of check: it is a pointer to one of the structs
// in this file. Fields named Expect and Reject are sources of a Pattern. Unset fields are left
// out of the JSON form, so a new field changes no TargetCheckID. Lists are pointers where that
// keeps a struct comparable. A PasswordFile is the path of a file that holds the Password; it
// is read when the check runs.
type Protocol interface {
	// Validate names the first unusable parameter. It never quotes a secret.
	Validate() error
}

// Plain stands for the checks without parameters: a TCP connect, and NNTP's greeting.
type Plain struct{}

func (*Plain) Validate() error { return nil }

// Ping passes if one of Tries ICMP echo requests is answered.
type Ping struct {
	// Tries is the number of requests. 0 means 1.
	Tries uint8 `toml:"tries,omitempty" json:",omitzero"`
}

func (*Ping) Validate() error { return nil }

// TCP is a check that sends a text and passes if a line of the answer matches Expect. With
// Steps it runs a longer dialogue instead.
type TCP struct {
	Send   string `toml:"send,omitempty" json:",omitzero"`
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	// Steps is a dialogue that replaces Send and Expect.
	Steps *[]Step `toml:"steps,omitempty,inline" json:",omitzero"`
	// TLS turns TLS on if it is not nil.
	TLS *TLS `toml:"tls,omitempty,inline" json:",omitzero"`
}

func (p *TCP) Validate() error {
	if p.Steps != nil {
		if p.Send != "" || p.Expect != "" {
			return errors.New("give either steps, or send and expect")
		}
		if len(*p.Steps) == 0 {
			return errors.New(`steps is empty; add one, such as { send = "PING\r\n", expect = "PONG" }`)
		}
		for i, step := range *p.Steps {
			if err := step.validate(); err != nil {
				return fmt.Errorf("step %d: %w", i+1, err)
			}
		}
	}
	return cmp.Or(validatePattern("expect", p.Expect), p.TLS.validate())
}

// A Step sends a text, waits for an answer, or does both. The answer is all that has
// arrived since the last text was sent.
type Step struct {
	Send string `toml:"send,omitempty" json:",omitzero"`
	// SendHex is an alternative to Send, in hexadecimal digits.
	SendHex string `toml:"send_hex,omitempty" json:",omitzero"`
	// Expect must match a line of the answer. The line may be unfinished.
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	// Reject fails the step if it matches any line up to the expected one.
	Reject string `toml:"reject,omitempty" json:",omitzero"`
	// ExpectHex gives the answer's first bytes in hexadecimal digits. An x stands for any
	// digit.
	ExpectHex string `toml:"expect_hex,omitempty" json:",omitzero"`
}

func (s Step) validate() error {
	switch {
	case s == Step{}:
		return errors.New("give send, send_hex, expect or expect_hex")
	case s.Reject != "" && s.Expect == "":
		return errors.New("reject needs expect, which says how far to read")
	}
	if _, err := config.ParseHex(s.SendHex); err != nil {
		return fmt.Errorf("send_hex: %w", err)
	}
	return cmp.Or(validateNotBothSet("send", s.Send, "send_hex", s.SendHex), validateExpectOrExpectHex(s.Expect, s.ExpectHex), validatePattern("reject", s.Reject))
}

func validateExpectOrExpectHex(text, digits string) error {
	if _, err := config.ParseHexPrefix(digits); err != nil {
		return fmt.Errorf("expect_hex: %w", err)
	}
	return cmp.Or(validateNotBothSet("expect", text, "expect_hex", digits), validatePattern("expect", text))
}

// UDP sends a datagram and passes unless an ICMP error returns.
type UDP struct {
	// Payload is the datagram in hexadecimal digits. By default it is empty, or a query if the
	// port is that of DNS and no reply is required.
	Payload string `toml:"payload,omitempty" json:",omitzero"`
	// Reply makes the check fail unless the server sends a datagram back.
	Reply bool `toml:"reply,omitempty" json:",omitzero"`
	// Expect must match the answer. It implies Reply.
	Expect string `toml:"expect,omitempty" json:",omitzero"`

	// ExpectHex gives the answer's first bytes in hexadecimal digits, where an x stands for
	// any digit. It implies Reply.
	ExpectHex string `toml:"expect_hex,omitempty" json:",omitzero"`
}

func (p *UDP) Validate() error {
	if _, err := hex.DecodeString(p.Payload); err != nil {
		// The error does not quote the value, which may hold a secret.
		return errors.New("payload: use pairs of hexadecimal digits")
	}
	return validateExpectOrExpectHex(p.Expect, p.ExpectHex)
}

// HTTP requests a page: directly, over TLS, or through the server as a proxy.
type HTTP struct {
	// Method is GET by default, or POST if there is a Body.
	Method string `toml:"method,omitempty" json:",omitzero"`
	// Path is "/" by default. For a proxy it is a whole URL.
	Path string `toml:"path,omitempty" json:",omitzero"`
	// Host is the Host header, and the server name for TLS.
	Host string `toml:"host,omitempty" json:",omitzero"`
	// Status lists the codes that pass, such as "200-299 401". The default is 200-299.
	Status string `toml:"status,omitempty" json:",omitzero"`
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	Reject string `toml:"reject,omitempty" json:",omitzero"`
	// MD5 is the expected checksum of the body.
	MD5 string `toml:"md5,omitempty" json:",omitzero"`
	// Follow makes the check follow redirects that stay on the same server.
	Follow bool `toml:"follow,omitempty" json:",omitzero"`
	TLS    *TLS `toml:"tls,omitempty,inline" json:",omitzero"`

	// Headers has lines of the form "Name: value".
	Headers *[]string `toml:"headers,omitempty" json:",omitzero"`
	Body    string    `toml:"body,omitempty" json:",omitzero"`
	// User is the name for a Basic login. A check of a proxy logs in to the proxy.
	User         string `toml:"user,omitempty" json:",omitzero"`
	Password     string `toml:"password,omitempty" json:",omitzero"`
	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	// HTTP2 selects HTTP/2: by ALPN, or without TLS by prior knowledge.
	HTTP2 bool `toml:"http2,omitempty" json:",omitzero"`
}

func (p *HTTP) Validate() error {
	if p.Path != "" && p.Path[0] != '/' {
		if u, err := url.Parse(p.Path); err != nil || u.Host == "" {
			// The error does not quote the value, which may hold a token.
			return errors.New(`path: begin with "/", or give a whole URL`)
		}
	}
	if _, err := p.Statuses(); err != nil {
		return err
	}
	if sum, err := hex.DecodeString(p.MD5); err != nil || p.MD5 != "" && len(sum) != md5.Size {
		return fmt.Errorf("md5 = %q: use 32 hexadecimal digits", p.MD5)
	}
	switch {
	case p.Method != "" && !httpguts.ValidHeaderFieldName(p.Method), p.Method != strings.ToUpper(p.Method):
		return fmt.Errorf("method = %q: use one word in capitals, such as GET, HEAD or POST", p.Method)
	case p.Method == "CONNECT":
		return errors.New(`method = "CONNECT": use http_proxy with a path that begins with "https://"`)
	case p.Method == "HEAD" && p.Body != "":
		return errors.New("HEAD sends no body; remove method or body")
	case p.User == "" && p.Password+p.PasswordFile != "":
		return errors.New("a password needs user")
	case strings.Contains(p.User, ":"):
		return errors.New(`user contains ":", which a Basic login cannot carry; give the password a key of its own`)
	}
	return cmp.Or(validateOneLine("path", p.Path), validateOneLine("host", p.Host), validateOneLine("user", p.User), validateOneLine("password", p.Password),
		validateHeaders(p.Headers, p.HTTP2), validatePattern("expect", p.Expect), validatePattern("reject", p.Reject), p.TLS.validate())
}

// validateHeaders refuses the headers that checkd must write itself, and those that HTTP/2
// forbids (RFC 9113, section 8.2.2).
func validateHeaders(lines *[]string, http2 bool) error {
	if lines == nil {
		return nil
	}
	for i, line := range *lines {
		name, value, hasColon := strings.Cut(line, ":")
		name = strings.TrimSpace(name)
		if !hasColon || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(strings.TrimSpace(value)) {
			return fmt.Errorf(`headers: write entry %d as "Name: value", on one line`, i+1)
		}
		switch strings.ToLower(name) {
		case "host":
			return errors.New("headers: set Host with the key host")
		case "content-length", "transfer-encoding":
			return fmt.Errorf("headers: remove %s; checkd sends the length of body", name)
		case "connection", "keep-alive", "proxy-connection", "upgrade":
			if http2 {
				return fmt.Errorf("headers: remove %s, which HTTP/2 does not have", name)
			}
		}
	}
	return nil
}

// Statuses returns the ranges of status codes that pass, each with its first and last code.
func (p *HTTP) Statuses() (ranges [][2]int, err error) {
	return parseStatusRanges(cmp.Or(strings.TrimSpace(p.Status), "200-299"), 100, 599)
}

func parseStatusRanges(list string, least, most int) (ranges [][2]int, err error) {
	for word := range strings.FieldsSeq(list) {
		from, to, isRange := strings.Cut(word, "-")
		if !isRange {
			to = from
		}
		low, err1 := strconv.Atoi(from)
		high, err2 := strconv.Atoi(to)
		if err1 != nil || err2 != nil || low < least || low > high || high > most {
			return nil, fmt.Errorf(`status = %q: use codes from %d to %d, such as "200-299 401"`, list, least, most)
		}
		ranges = append(ranges, [2]int{low, high})
	}
	return ranges, nil
}

// GRPC passes if the method Check of grpc.health.v1.Health answers SERVING.
type GRPC struct {
	// Service is the gRPC service to ask about. The default is the whole server.
	Service string `toml:"service,omitempty" json:",omitzero"`
	// Host is the authority, and the server name for TLS.
	Host string `toml:"host,omitempty" json:",omitzero"`
	// Headers is the call's metadata, in lines of the form "Name: value".
	Headers *[]string `toml:"headers,omitempty" json:",omitzero"`
	// TLS turns TLS on if it is not nil.
	TLS *TLS `toml:"tls,omitempty,inline" json:",omitzero"`
}

func (p *GRPC) Validate() error {
	return cmp.Or(validateOneLine("service", p.Service), validateOneLine("host", p.Host), validateHeaders(p.Headers, true), p.TLS.validate())
}

// TLS has the TLS settings of a check.
type TLS struct {
	// Verify, if true, makes the check fail unless the certificate's chain, name and dates are
	// right. If it is false, any certificate will do. If it is nil, only a check that may send
	// a secret verifies, and a server that cannot be verified gets nothing and does not fail.
	Verify *bool `toml:"verify,omitempty" json:",omitzero"`
	// Name is the server's name for SNI and for Verify.
	Name string `toml:"server_name,omitempty" json:",omitzero"`
	// CA is a file of authorities to trust instead of the system's.
	CA string `toml:"ca_file,omitempty" json:",omitzero"`
	// Cert and Key are the files of the client's certificate.
	Cert string `toml:"cert_file,omitempty" json:",omitzero"`
	Key  string `toml:"key_file,omitempty" json:",omitzero"`
	// ALPN is a protocol to offer, such as "mqtt".
	ALPN string `toml:"alpn,omitempty" json:",omitzero"`
	// IsImplied is true if the file has no such settings, and its reader has only set Verify to false.
	IsImplied bool `toml:"-" json:"-"`
}

// IsZero keeps implied settings out of a check's ID, which is then the same as on a director of 0.6.0.
func (t *TLS) IsZero() bool { return t == nil || t.IsImplied }

// RequiresVerification reports whether Verify is true. t may be nil.
func (t *TLS) RequiresVerification() bool { return t != nil && t.Verify != nil && *t.Verify }

// WaivesVerification reports whether Verify is false. t may be nil.
func (t *TLS) WaivesVerification() bool { return t != nil && t.Verify != nil && !*t.Verify }

func (t *TLS) validate() error {
	switch {
	case t == nil:
	case (t.Cert == "") != (t.Key == ""):
		return errors.New("tls: give both cert_file and key_file, or neither")
	case t.CA != "" && t.WaivesVerification():
		return errors.New("tls: ca_file has no effect with verify = false; remove one of them")
	case len(t.ALPN) > 255 || strings.ContainsAny(t.ALPN, ", "):
		return errors.New(`tls: alpn takes the name of one protocol, such as "mqtt"`)
	}
	return nil
}

// SMTP passes if the server greets and accepts EHLO or HELO.
type SMTP struct {
	Helo     string `toml:"helo,omitempty" json:",omitzero"`
	StartTLS bool   `toml:"starttls,omitempty" json:",omitzero"`
	TLS      *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`
}

func (p *SMTP) Validate() error { return cmp.Or(validateOneLine("helo", p.Helo), p.TLS.validate()) }

// Mailbox passes if a POP or IMAP server greets, and accepts the login if there is one.
type Mailbox struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	TLS      *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	StartTLS     bool   `toml:"starttls,omitempty" json:",omitzero"`
}

func (m *Mailbox) Validate() error {
	return cmp.Or(validateOneLine("user", m.User), validateOneLine("password", m.Password), m.TLS.validate())
}

// FTP logs in, anonymously by default, and retrieves Path if there is one.
type FTP struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Path     string `toml:"path,omitempty" json:",omitzero"`
	Expect   string `toml:"expect,omitempty" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	StartTLS     bool   `toml:"starttls,omitempty" json:",omitzero"`
	TLS          *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`
}

func (p *FTP) Validate() error {
	return cmp.Or(validateOneLine("user", p.User), validateOneLine("password", p.Password), validateOneLine("path", p.Path),
		validatePattern("expect", p.Expect), p.TLS.validate())
}

// LDAP binds and passes if the entry Base exists and its name matches.
type LDAP struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Base     string `toml:"base,omitempty" json:",omitzero"`
	Expect   string `toml:"expect,omitempty" json:",omitzero"`
	TLS      *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	StartTLS     bool   `toml:"starttls,omitempty" json:",omitzero"`
}

func (p *LDAP) Validate() error { return cmp.Or(validatePattern("expect", p.Expect), p.TLS.validate()) }

// DNS passes if a query succeeds and, with Expect, a record of the answer matches.
type DNS struct {
	// Name is the name to look up, or an address for type PTR. The default is the root.
	Name string `toml:"name,omitempty" json:",omitzero"`
	// Type is the record type. The default is A.
	Type   string `toml:"type,omitempty" json:",omitzero"`
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	TCP    bool   `toml:"tcp,omitempty" json:",omitzero"`
}

func (d *DNS) Validate() error {
	return cmp.Or(validateOneOf("type", d.Type, "A", "AAAA", "CNAME", "MX", "NS", "PTR", "SOA", "SRV", "TXT"), validatePattern("expect", d.Expect))
}

// SQL logs in to MySQL, PostgreSQL or Oracle. A Query must return a row.
type SQL struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Database string `toml:"database,omitempty" json:",omitzero"`
	Query    string `toml:"query,omitempty" json:",omitzero"`
	// TLS makes TLS mandatory if it is not nil.
	TLS *TLS `toml:"tls,omitempty,inline" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
}

func (s *SQL) Validate() error { return cmp.Or(validateRequired("user", s.User), s.TLS.validate()) }

// RADIUS passes if an Access-Request is accepted.
type RADIUS struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Secret   string `toml:"secret,omitempty" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	SecretFile   string `toml:"secret_file,omitempty" json:",omitzero"`
}

func (r *RADIUS) Validate() error {
	if len(r.User) > 253 || len(r.Password) > 128 { // RFC 2865, sections 5.1 and 5.2
		return errors.New("use at most 253 bytes for user and 128 for password")
	}
	return cmp.Or(validateRequired("user", r.User), validateRequired("secret", r.Secret+r.SecretFile))
}

// SIP passes if OPTIONS is answered with an accepted code.
type SIP struct {
	User string `toml:"user,omitempty" json:",omitzero"`
	TCP  bool   `toml:"tcp,omitempty" json:",omitzero"`
	// Status lists the codes that pass, such as "200 401-407". The default is 200.
	Status string `toml:"status,omitempty" json:",omitzero"`
}

func (p *SIP) Validate() error {
	_, err := p.Statuses()
	return cmp.Or(validateOneLine("user", p.User), err)
}

// Statuses returns the ranges of SIP status codes that pass, each with its first and last
// code. Only final responses, from 200 on, can be listed.
func (p *SIP) Statuses() (ranges [][2]int, err error) {
	return parseStatusRanges(cmp.Or(strings.TrimSpace(p.Status), "200"), 200, 699)
}

// Agent is a check that asks a program on the real server for the server's load. It reads one
// line in the protocol of HAProxy's agent check: see Damper.RecordAgentLine.
type Agent struct {
	Send string `toml:"send,omitempty" json:",omitzero"`
}

func (*Agent) Validate() error { return nil }

// These are the conventions for calling a program. They differ in the arguments that are added
// to the check's command.
const (
	// Mon adds the server's address. It is the default.
	Mon = "mon"
	// Ldirectord adds the VIP or mark, its port, the server's address, and its port.
	Ldirectord = "ldirectord"
	// Keepalived adds no arguments.
	Keepalived = "keepalived"
)

// Program passes if a command exits with status 0.
type Program struct {
	// Run is the command line, which SplitCommand splits.
	Run string `toml:"run,omitempty" json:",omitzero"`
	// Convention is Mon, Ldirectord or Keepalived, and decides which arguments are added to
	// Run.
	Convention string `toml:"convention,omitempty" json:",omitzero"`
	// User is "user" or "user:group".
	User string `toml:"user,omitempty" json:",omitzero"`
	// Env has variables of the form NAME=value.
	Env []string `toml:"env,omitempty" json:",omitempty"`
	// Load is true if the program also reports the server's load. See Damper.RecordExitStatus
	// and Damper.RecordSummary.
	Load bool `toml:"load,omitempty" json:",omitzero"`
}

func (p *Program) Validate() error {
	if _, err := SplitCommand(p.Run); err != nil {
		return fmt.Errorf("run: %w", err)
	}
	if slices.ContainsFunc(p.Env, func(s string) bool { return strings.Index(s, "=") < 1 }) {
		return errors.New(`env: write each variable as "NAME=value"`)
	}
	return validateOneOf("convention", p.Convention, Mon, Ldirectord, Keepalived)
}

func validateRequired(key, value string) error {
	if value == "" {
		return fmt.Errorf("%s is missing", key)
	}
	return nil
}

func validateNotBothSet(key, value, otherKey, otherValue string) error {
	if value != "" && otherValue != "" {
		return fmt.Errorf("give either %s or %s", key, otherKey)
	}
	return nil
}

func validateOneOf(key, value string, known ...string) error {
	if value != "" && !slices.Contains(known, value) {
		return fmt.Errorf("%s = %q: use one of %s", key, value, strings.Join(known, ", "))
	}
	return nil
}

// validateOneLine refuses a value that would break out of its line in a text protocol.
func validateOneLine(key, value string) error {
	if strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Errorf("%s contains a control character; remove it", key)
	}
	return nil
}

func validatePattern(key, value string) error {
	if _, err := CompilePattern(value); err != nil {
		return fmt.Errorf("%s = %w", key, err)
	}
	return nil
}

// Path passes if the server answers for the virtual address when it gets packets as IPVS
// forwards them, by direct routing or through a tunnel, and does not claim that address on the LAN.
type Path struct {
	// ARP, if it is false, allows the real server to answer ARP and neighbour discovery for
	// the virtual address.
	ARP *bool `toml:"arp,omitempty" json:",omitzero"`
	// UDP makes the check test a UDP port, whatever the service's protocol is. Without it a
	// UDP service's port is tested only if it is that of DNS.
	UDP bool `toml:"udp,omitempty" json:",omitzero"`
}

func (*Path) Validate() error { return nil }

// ForPath applies a path check, whose Protocol is a *Path, to a real server. The ID of the
// virtual service must have an address. With port 0, or a protocol other than TCP and UDP,
// only that address is tested.
func (c *TargetCheckBuilder) ForPath(server Real, virtual ServiceID) (*TargetCheck, error) {
	if _, is := c.Protocol.(*Path); !is || server.Forward == NAT || !virtual.Addr.IsValid() {
		return nil, errors.New("a path leads to a virtual IP, by direct routing or through a tunnel")
	}
	p := &TargetCheck{Check: c.Check, Target: netip.AddrPortFrom(server.Addr.Addr(), virtual.Addr.Port()), Service: virtual}
	if server.Forward == Tunneling {
		p.Tunnel = new(server.Tunnel)
	}
	return c.assignID(p)
}

// A Pattern is a regular expression in Perl's syntax. A text may match it as bytes or as
// UTF-8, but only as UTF-8 if it names a Unicode character or property. It matches in
// linear time unless it needs look-around, back references or possessive repeats.
type Pattern struct {
	source string
	re     *perlre.Regexp
}

// CompilePattern compiles a Pattern. The empty one matches everything.
func CompilePattern(source string) (*Pattern, error) {
	re, err := perlre.Compile(source)
	if err != nil {
		return nil, fmt.Errorf("%q is not a regular expression: %w", source, err)
	}
	return &Pattern{source, re}, nil
}

func (p *Pattern) String() string { return p.source }

// Match reports whether the text contains a match. As in Perl, $ also matches before a final
// line end. An error means that the match needed too much backtracking, or waited too long for
// other matches that backtrack.
func (p *Pattern) Match(text []byte) (bool, error) { return p.re.MatchBytesOrUTF8(text) }
