package health

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"

	"saru/internal/hexbytes"
)

// A Protocol holds the parameters of one kind of check: it is a pointer to one of
// the structs in this file. Fields named Expect and Reject are sources of a Pattern.
// Unset fields are left out of the JSON form, so a new field changes no ProbeID. Lists
// are pointers where that keeps a struct comparable. A PasswordFile is the path of a
// file that holds the Password; it is read when the check runs.
type Protocol interface {
	// Validate names the first unusable parameter. It never quotes a secret.
	Validate() error
}

// Plain stands for the checks without parameters: a TCP connect, and NNTP's greeting.
type Plain struct{}

func (*Plain) Validate() error { return nil }

// Ping passes if one of Tries ICMP echo requests is answered.
type Ping struct {
	Tries uint8 `toml:"tries,omitempty" json:",omitzero"` // 0 means 1
}

func (*Ping) Validate() error { return nil }

// TCP sends a text and passes if a line of the answer matches, or takes Steps.
type TCP struct {
	Send   string  `toml:"send,omitempty" json:",omitzero"`
	Expect string  `toml:"expect,omitempty" json:",omitzero"`
	Steps  *[]Step `toml:"steps,omitempty,inline" json:",omitzero"` // instead of Send and Expect
	TLS    *TLS    `toml:"tls,omitempty,inline" json:",omitzero"`   // turns TLS on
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
	return cmp.Or(pattern("expect", p.Expect), p.TLS.validate())
}

// A Step sends a text, waits for an answer, or does both. The answer is all that has
// arrived since the last text was sent.
type Step struct {
	Send      string `toml:"send,omitempty" json:",omitzero"`
	SendHex   string `toml:"send_hex,omitempty" json:",omitzero"`   // instead of Send
	Expect    string `toml:"expect,omitempty" json:",omitzero"`     // matches a line, which may be unfinished
	Reject    string `toml:"reject,omitempty" json:",omitzero"`     // fails at a line up to the expected one
	ExpectHex string `toml:"expect_hex,omitempty" json:",omitzero"` // the answer's first bytes; x is any digit
}

func (s Step) validate() error {
	switch {
	case s == Step{}:
		return errors.New("give send, send_hex, expect or expect_hex")
	case s.Reject != "" && s.Expect == "":
		return errors.New("reject needs expect, which says how far to read")
	}
	if _, err := hexbytes.Parse(s.SendHex); err != nil {
		return fmt.Errorf("send_hex: %w", err)
	}
	return cmp.Or(either("send", s.Send, "send_hex", s.SendHex), expectation(s.Expect, s.ExpectHex), pattern("reject", s.Reject))
}

func expectation(text, digits string) error {
	if _, err := hexbytes.ParsePrefix(digits); err != nil {
		return fmt.Errorf("expect_hex: %w", err)
	}
	return cmp.Or(either("expect", text, "expect_hex", digits), pattern("expect", text))
}

// UDP sends a datagram and passes unless an ICMP error returns.
type UDP struct {
	Payload string `toml:"payload,omitempty" json:",omitzero"` // hexadecimal
	Reply   bool   `toml:"reply,omitempty" json:",omitzero"`   // an answer is required
	Expect  string `toml:"expect,omitempty" json:",omitzero"`  // implies Reply

	ExpectHex string `toml:"expect_hex,omitempty" json:",omitzero"` // as in a Step; implies Reply
}

func (p *UDP) Validate() error {
	if _, err := hex.DecodeString(p.Payload); err != nil {
		return errors.New("payload: use pairs of hexadecimal digits") // the value may hold a secret
	}
	return expectation(p.Expect, p.ExpectHex)
}

// HTTP requests a page: directly, over TLS, or through the server as a proxy.
type HTTP struct {
	Method string `toml:"method,omitempty" json:",omitzero"` // GET by default, or POST with a Body
	Path   string `toml:"path,omitempty" json:",omitzero"`   // "/" by default; a whole URL for a proxy
	Host   string `toml:"host,omitempty" json:",omitzero"`   // the Host header, and the server name for TLS
	Status string `toml:"status,omitempty" json:",omitzero"` // such as "200-299 401"; 200-299 by default
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	Reject string `toml:"reject,omitempty" json:",omitzero"`
	MD5    string `toml:"md5,omitempty" json:",omitzero"`    // of the body
	Follow bool   `toml:"follow,omitempty" json:",omitzero"` // redirects, on the same server only
	TLS    *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`

	Headers      *[]string `toml:"headers,omitempty" json:",omitzero"` // each "Name: value"
	Body         string    `toml:"body,omitempty" json:",omitzero"`
	User         string    `toml:"user,omitempty" json:",omitzero"` // of a Basic login; at a proxy, the proxy's
	Password     string    `toml:"password,omitempty" json:",omitzero"`
	PasswordFile string    `toml:"password_file,omitempty" json:",omitzero"`
	HTTP2        bool      `toml:"http2,omitempty" json:",omitzero"` // by ALPN, or without TLS by prior knowledge
}

func (p *HTTP) Validate() error {
	if p.Path != "" && p.Path[0] != '/' {
		if u, err := url.Parse(p.Path); err != nil || u.Host == "" {
			return errors.New(`path: begin with "/", or give a whole URL`) // the value may hold a token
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
	return cmp.Or(oneLine("path", p.Path), oneLine("host", p.Host), oneLine("user", p.User), oneLine("password", p.Password),
		headers(p.Headers, p.HTTP2), pattern("expect", p.Expect), pattern("reject", p.Reject), p.TLS.validate())
}

// headers refuses the headers that checkd must write itself, and those that HTTP/2
// forbids (RFC 9113, section 8.2.2).
func headers(lines *[]string, http2 bool) error {
	if lines == nil {
		return nil
	}
	for i, line := range *lines {
		name, value, hasColon := strings.Cut(line, ":")
		if name = strings.TrimSpace(name); !hasColon || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(strings.TrimSpace(value)) {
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
	return statuses(cmp.Or(strings.TrimSpace(p.Status), "200-299"), 100, 599)
}

func statuses(list string, least, most int) (ranges [][2]int, err error) {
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
	Service string    `toml:"service,omitempty" json:",omitzero"`    // the whole server by default
	Host    string    `toml:"host,omitempty" json:",omitzero"`       // the authority, and the server name for TLS
	Headers *[]string `toml:"headers,omitempty" json:",omitzero"`    // metadata, each "Name: value"
	TLS     *TLS      `toml:"tls,omitempty,inline" json:",omitzero"` // turns TLS on
}

func (p *GRPC) Validate() error {
	return cmp.Or(oneLine("service", p.Service), oneLine("host", p.Host), headers(p.Headers, true), p.TLS.validate())
}

// TLS configures the checks that use it. By default the certificate is not verified.
type TLS struct {
	Verify bool   `toml:"verify,omitempty" json:",omitzero"`      // the certificate's chain, name and expiry
	Name   string `toml:"server_name,omitempty" json:",omitzero"` // for SNI and Verify
	CA     string `toml:"ca_file,omitempty" json:",omitzero"`     // instead of the system's authorities
	Cert   string `toml:"cert_file,omitempty" json:",omitzero"`   // the client's
	Key    string `toml:"key_file,omitempty" json:",omitzero"`
	ALPN   string `toml:"alpn,omitempty" json:",omitzero"` // a protocol to offer, such as "mqtt"
}

func (t *TLS) validate() error {
	switch {
	case t == nil:
	case (t.Cert == "") != (t.Key == ""):
		return errors.New("tls: give both cert_file and key_file, or neither")
	case t.CA != "" && !t.Verify:
		return errors.New("tls: ca_file needs verify = true")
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

func (p *SMTP) Validate() error { return cmp.Or(oneLine("helo", p.Helo), p.TLS.validate()) }

// Mailbox passes if a POP or IMAP server greets, and accepts the login if there is one.
type Mailbox struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	TLS      *TLS   `toml:"tls,omitempty,inline" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	StartTLS     bool   `toml:"starttls,omitempty" json:",omitzero"`
}

func (p *Mailbox) Validate() error {
	return cmp.Or(oneLine("user", p.User), oneLine("password", p.Password), p.TLS.validate())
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
	return cmp.Or(oneLine("user", p.User), oneLine("password", p.Password), oneLine("path", p.Path),
		pattern("expect", p.Expect), p.TLS.validate())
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

func (p *LDAP) Validate() error { return cmp.Or(pattern("expect", p.Expect), p.TLS.validate()) }

// DNS passes if a query succeeds and, with Expect, a record of the answer matches.
type DNS struct {
	Name   string `toml:"name,omitempty" json:",omitzero"` // the root by default; an address for PTR
	Type   string `toml:"type,omitempty" json:",omitzero"` // A by default
	Expect string `toml:"expect,omitempty" json:",omitzero"`
	TCP    bool   `toml:"tcp,omitempty" json:",omitzero"`
}

func (p *DNS) Validate() error {
	return cmp.Or(oneOf("type", p.Type, "A", "AAAA", "CNAME", "MX", "NS", "PTR", "SOA", "SRV", "TXT"), pattern("expect", p.Expect))
}

// SQL logs in to MySQL, PostgreSQL or Oracle. A Query must return a row.
type SQL struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Database string `toml:"database,omitempty" json:",omitzero"`
	Query    string `toml:"query,omitempty" json:",omitzero"`
	TLS      *TLS   `toml:"tls,omitempty,inline" json:",omitzero"` // requires TLS

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
}

func (p *SQL) Validate() error { return cmp.Or(required("user", p.User), p.TLS.validate()) }

// RADIUS passes if an Access-Request is accepted.
type RADIUS struct {
	User     string `toml:"user,omitempty" json:",omitzero"`
	Password string `toml:"password,omitempty" json:",omitzero"`
	Secret   string `toml:"secret,omitempty" json:",omitzero"`

	PasswordFile string `toml:"password_file,omitempty" json:",omitzero"`
	SecretFile   string `toml:"secret_file,omitempty" json:",omitzero"`
}

func (p *RADIUS) Validate() error {
	if len(p.User) > 253 || len(p.Password) > 128 { // RFC 2865, sections 5.1 and 5.2
		return errors.New("use at most 253 bytes for user and 128 for password")
	}
	return cmp.Or(required("user", p.User), required("secret", p.Secret+p.SecretFile))
}

// SIP passes if OPTIONS is answered with an accepted code.
type SIP struct {
	User   string `toml:"user,omitempty" json:",omitzero"`
	TCP    bool   `toml:"tcp,omitempty" json:",omitzero"`
	Status string `toml:"status,omitempty" json:",omitzero"` // such as "200 401-407"; 200 by default
}

func (p *SIP) Validate() error {
	_, err := p.Statuses()
	return cmp.Or(oneLine("user", p.User), err)
}

// Statuses is like HTTP.Statuses. Only final responses count.
func (p *SIP) Statuses() (ranges [][2]int, err error) {
	return statuses(cmp.Or(strings.TrimSpace(p.Status), "200"), 200, 699)
}

// Agent reads one line in the protocol of HAProxy's agent check: see Damper.AgentLine.
type Agent struct {
	Send string `toml:"send,omitempty" json:",omitzero"`
}

func (*Agent) Validate() error { return nil }

// The conventions for calling a program, and the arguments that each adds to a check's.
const (
	Mon        = "mon"        // the server's address; the default
	Ldirectord = "ldirectord" // VIP or mark, its port, the server's address, its port
	Keepalived = "keepalived" // none
)

// Program passes if a command exits with status 0.
type Program struct {
	Run        string   `toml:"run,omitempty" json:",omitzero"` // see SplitCommand
	Convention string   `toml:"convention,omitempty" json:",omitzero"`
	User       string   `toml:"user,omitempty" json:",omitzero"` // "user" or "user:group"
	Env        []string `toml:"env,omitempty" json:",omitempty"` // NAME=value
	Load       bool     `toml:"load,omitempty" json:",omitzero"` // see Damper.ExitStatus and Damper.Summary
}

func (p *Program) Validate() error {
	if _, err := SplitCommand(p.Run); err != nil {
		return fmt.Errorf("run: %w", err)
	}
	if slices.ContainsFunc(p.Env, func(s string) bool { return strings.Index(s, "=") < 1 }) {
		return errors.New(`env: write each variable as "NAME=value"`)
	}
	return oneOf("convention", p.Convention, Mon, Ldirectord, Keepalived)
}

func required(key, value string) error {
	if value == "" {
		return fmt.Errorf("%s is missing", key)
	}
	return nil
}

func either(key, value, otherKey, otherValue string) error {
	if value != "" && otherValue != "" {
		return fmt.Errorf("give either %s or %s", key, otherKey)
	}
	return nil
}

func oneOf(key, value string, known ...string) error {
	if value != "" && !slices.Contains(known, value) {
		return fmt.Errorf("%s = %q: use one of %s", key, value, strings.Join(known, ", "))
	}
	return nil
}

// oneLine refuses a value that would break out of its line in a text protocol.
func oneLine(key, value string) error {
	if strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Errorf("%s contains a control character; remove it", key)
	}
	return nil
}

func pattern(key, value string) error {
	if _, err := CompilePattern(value); err != nil {
		return fmt.Errorf("%s = %w", key, err)
	}
	return nil
}
