package checkspec

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/health"
)

// placeholder matches "${name}", and "$${", which stands for a literal "${".
var placeholder = regexp.MustCompile(`\$\$\{|\$\{([\w.-]+)\}`)

// A Reader returns the secret that a file holds.
type Reader func(path string) (string, error)

// WithSecrets returns a copy of the check that has its secrets in place of PasswordFile,
// SecretFile and the placeholders of SecretFiles. The copy is validated. It must stay
// in the checker: a probe's ID is made from the check that only names the files.
func WithSecrets(c *health.Check, read Reader) (*health.Check, error) {
	f := filler{read: read, used: map[string]bool{}}
	if c.SecretFiles != nil {
		f.files = *c.SecretFiles
	}
	filled := *c
	filled.Protocol, filled.SecretFiles = f.protocol(c.Protocol), nil
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		if !f.used[name] {
			f.fail(fmt.Errorf("nothing uses secret_files.%s; write ${%[1]s} where the secret belongs, or remove it", name))
		}
	}
	if err := cmp.Or(f.err, filled.Protocol.Validate()); err != nil {
		return nil, err
	}
	return &filled, nil
}

// WithStandIns is WithSecrets without the files: each secret is one letter. It also
// reports whether the check names any file.
func WithStandIns(c *health.Check) (filled *health.Check, hasFiles bool, err error) {
	filled, err = WithSecrets(c, func(string) (string, error) {
		hasFiles = true
		return "x", nil
	})
	return filled, hasFiles, err
}

// LacksSecretFiles reports whether a check without SecretFiles has a text that looks
// like a placeholder. Such a text is sent as it is.
func LacksSecretFiles(c *health.Check) bool {
	f := filler{read: func(string) (string, error) { return "", nil }}
	if c.SecretFiles == nil {
		f.protocol(c.Protocol)
	}
	return f.sawPlaceholder
}

// A filler puts secrets into the parameters of one check.
type filler struct {
	read  Reader
	files map[string]string // The keys are the placeholders' names.

	used           map[string]bool
	sawPlaceholder bool
	err            error // the first one
}

func (f *filler) fail(err error) { f.err = cmp.Or(f.err, err) }

// protocol returns a changed copy, and leaves the original and its lists as they are.
func (f *filler) protocol(original health.Protocol) health.Protocol {
	switch p := original.(type) {
	case *health.TCP:
		p = new(*p)
		f.text("send", &p.Send)
		if p.Steps != nil {
			p.Steps = new(slices.Clone(*p.Steps))
			for i := range *p.Steps {
				f.text("send", &(*p.Steps)[i].Send)
				f.encoded("send_hex", &(*p.Steps)[i].SendHex, Hex)
			}
		}
		return p
	case *health.UDP:
		p = new(*p)
		f.encoded("payload", &p.Payload, Hex)
		return p
	case *health.HTTP:
		p = new(*p)
		f.encoded("path", &p.Path, URLEscape)
		f.text("body", &p.Body)
		p.Headers = f.list("headers", p.Headers)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.GRPC:
		p = new(*p)
		p.Headers = f.list("headers", p.Headers)
		return p
	case *health.Mailbox:
		p = new(*p)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.FTP:
		p = new(*p)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.LDAP:
		p = new(*p)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.SQL:
		p = new(*p)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.RADIUS:
		p = new(*p)
		f.login(&p.User, &p.Password, &p.PasswordFile)
		f.textOrFile("secret", &p.Secret, &p.SecretFile)
		return p
	case *health.Agent:
		p = new(*p)
		f.text("send", &p.Send)
		return p
	case *health.Program: // not Run, because every user can read a command line
		p = new(*p)
		p.Env = *f.list("env", &p.Env)
		return p
	}
	return original
}

func (f *filler) login(user, password, passwordFile *string) {
	f.text("user", user)
	f.textOrFile("password", password, passwordFile)
}

func (f *filler) textOrFile(key string, text, path *string) {
	switch {
	case *path == "":
		f.text(key, text)
	case *text != "":
		f.fail(fmt.Errorf("give either %s or %[1]s_file", key))
	default:
		*text, *path = f.secret(key+"_file", *path), ""
	}
}

func (f *filler) list(key string, texts *[]string) *[]string {
	if texts == nil {
		return nil
	}
	clone := slices.Clone(*texts)
	for i := range clone {
		f.text(key, &clone[i])
	}
	return &clone
}

func (f *filler) text(key string, text *string) {
	f.encoded(key, text, func(secret string) string { return secret })
}

func (f *filler) encoded(key string, text *string, encode func(string) string) {
	if f.files == nil { // then "${" has no meaning, as in the releases without secret_files
		f.sawPlaceholder = f.sawPlaceholder || placeholder.MatchString(*text)
		return
	}
	*text = placeholder.ReplaceAllStringFunc(*text, func(match string) string {
		if match == "$${" {
			return "${"
		}
		name := match[len("${") : len(match)-len("}")]
		path, known := f.files[name]
		if !known {
			f.fail(fmt.Errorf(`%s has a ${...} that secret_files lacks; add its name there, or write "$${" for "${"`, key))
			return ""
		}
		f.used[name] = true
		return encode(f.secret("secret_files."+name, path))
	})
}

func (f *filler) secret(key, path string) string {
	if !filepath.IsAbs(path) { // the value may be the secret itself
		f.fail(errors.New(key + ": use the absolute path of a file"))
		return ""
	}
	secret, err := f.read(path)
	if err != nil {
		f.fail(fmt.Errorf("%s: %w", key, err))
	}
	return secret
}

// Hex returns a secret as it stands among hexadecimal digits.
func Hex(secret string) string { return hex.EncodeToString([]byte(secret)) }

// URLEscape returns a secret as it stands in any part of a URL.
func URLEscape(secret string) string { return strings.ReplaceAll(url.QueryEscape(secret), "+", "%20") }
