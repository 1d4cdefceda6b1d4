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

// secretPlaceholderPattern matches "${name}", and "$${", which stands for a literal "${".
var secretPlaceholderPattern = regexp.MustCompile(`\$\$\{|\$\{([\w.-]+)\}`)

// A SecretReader returns the secret that a file holds.
type SecretReader func(path string) (string, error)

// WithSecrets returns a copy of the check that has its secrets in place of PasswordFile,
// SecretFile and the placeholders of SecretFiles. The copy is validated. It must stay in the
// checker, because a TargetCheckID is made from the check that only names the files.
func WithSecrets(c *health.Check, read SecretReader) (*health.Check, error) {
	f := secretFiller{readSecretFile: read, usedSecretNames: map[string]bool{}}
	if c.SecretFiles != nil {
		f.pathsByName = *c.SecretFiles
	}
	filled := *c
	filled.Protocol, filled.SecretFiles = f.fillProtocol(c.Protocol), nil
	for _, name := range slices.Sorted(maps.Keys(f.pathsByName)) {
		if !f.usedSecretNames[name] {
			f.recordError(fmt.Errorf("nothing uses secret_files.%s; write ${%[1]s} where the secret belongs, or remove it", name))
		}
	}
	if err := cmp.Or(f.firstErr, filled.Protocol.Validate()); err != nil {
		return nil, err
	}
	return &filled, nil
}

// WithDummySecrets is like WithSecrets, but reads no file: each secret is one letter. It also
// reports whether the check names any file.
func WithDummySecrets(c *health.Check) (filled *health.Check, hasFiles bool, err error) {
	filled, err = WithSecrets(c, func(string) (string, error) {
		hasFiles = true
		return "x", nil
	})
	return filled, hasFiles, err
}

// HasPlaceholderWithoutFiles reports whether a check sends a text such as "${name}" although
// it has no SecretFiles. Such a text is sent as it is.
func HasPlaceholderWithoutFiles(c *health.Check) bool {
	f := secretFiller{readSecretFile: func(string) (string, error) { return "", nil }}
	if c.SecretFiles == nil {
		f.fillProtocol(c.Protocol)
	}
	return f.sawPlaceholder
}

// A secretFiller puts secrets into the parameters of one check.
type secretFiller struct {
	readSecretFile SecretReader
	// pathsByName has the path of the secret's file for each placeholder's name.
	pathsByName map[string]string

	usedSecretNames map[string]bool
	sawPlaceholder  bool
	// firstErr is the first error.
	firstErr error
}

func (f *secretFiller) recordError(err error) { f.firstErr = cmp.Or(f.firstErr, err) }

// fillProtocol returns a copy of the parameters with the secrets filled in. It leaves the
// original and its lists as they are.
func (f *secretFiller) fillProtocol(original health.Protocol) health.Protocol {
	switch p := original.(type) {
	case *health.TCP:
		p = new(*p)
		f.fillText("send", &p.Send)
		if p.Steps != nil {
			p.Steps = new(slices.Clone(*p.Steps))
			for i := range *p.Steps {
				f.fillText("send", &(*p.Steps)[i].Send)
				f.fillEncoded("send_hex", &(*p.Steps)[i].SendHex, EncodeHex)
			}
		}
		return p
	case *health.UDP:
		p = new(*p)
		f.fillEncoded("payload", &p.Payload, EncodeHex)
		return p
	case *health.HTTP:
		p = new(*p)
		f.fillEncoded("path", &p.Path, URLEscape)
		f.fillText("body", &p.Body)
		p.Headers = f.fillList("headers", p.Headers)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.GRPC:
		p = new(*p)
		p.Headers = f.fillList("headers", p.Headers)
		return p
	case *health.Mailbox:
		p = new(*p)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.FTP:
		p = new(*p)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.LDAP:
		p = new(*p)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.SQL:
		p = new(*p)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		return p
	case *health.RADIUS:
		p = new(*p)
		f.fillLogin(&p.User, &p.Password, &p.PasswordFile)
		f.fillTextOrFile("secret", &p.Secret, &p.SecretFile)
		return p
	case *health.Agent:
		p = new(*p)
		f.fillText("send", &p.Send)
		return p
	// Run gets no secrets, because every user can read a command line.
	case *health.Program:
		p = new(*p)
		p.Env = *f.fillList("env", &p.Env)
		return p
	}
	return original
}

func (f *secretFiller) fillLogin(user, password, passwordFile *string) {
	f.fillText("user", user)
	f.fillTextOrFile("password", password, passwordFile)
}

func (f *secretFiller) fillTextOrFile(key string, text, path *string) {
	switch {
	case *path == "":
		f.fillText(key, text)
	case *text != "":
		f.recordError(fmt.Errorf("give either %s or %[1]s_file", key))
	default:
		*text, *path = f.readSecret(key+"_file", *path), ""
	}
}

func (f *secretFiller) fillList(key string, texts *[]string) *[]string {
	if texts == nil {
		return nil
	}
	clone := slices.Clone(*texts)
	for i := range clone {
		f.fillText(key, &clone[i])
	}
	return &clone
}

func (f *secretFiller) fillText(key string, text *string) {
	f.fillEncoded(key, text, func(secret string) string { return secret })
}

// fillEncoded replaces the placeholders in a text by their secrets, each passed through
// encode. key names the text in errors.
func (f *secretFiller) fillEncoded(key string, text *string, encode func(string) string) {
	// Without secret_files, "${" has no meaning, as in the releases that lack that key.
	if f.pathsByName == nil {
		f.sawPlaceholder = f.sawPlaceholder || secretPlaceholderPattern.MatchString(*text)
		return
	}
	*text = secretPlaceholderPattern.ReplaceAllStringFunc(*text, func(match string) string {
		if match == "$${" {
			return "${"
		}
		name := match[len("${") : len(match)-len("}")]
		path, known := f.pathsByName[name]
		if !known {
			f.recordError(fmt.Errorf(`%s has a ${...} that secret_files lacks; add its name there, or write "$${" for "${"`, key))
			return ""
		}
		f.usedSecretNames[name] = true
		return encode(f.readSecret("secret_files."+name, path))
	})
}

func (f *secretFiller) readSecret(key, path string) string {
	// The error does not quote the path, because the operator may have written the secret
	// there.
	if !filepath.IsAbs(path) {
		f.recordError(errors.New(key + ": use the absolute path of a file"))
		return ""
	}
	secret, err := f.readSecretFile(path)
	if err != nil {
		f.recordError(fmt.Errorf("%s: %w", key, err))
	}
	return secret
}

// EncodeHex returns a secret as hexadecimal digits, for use in send_hex or payload.
func EncodeHex(secret string) string { return hex.EncodeToString([]byte(secret)) }

// URLEscape escapes a secret so that it can be put into any part of a URL.
func URLEscape(secret string) string { return strings.ReplaceAll(url.QueryEscape(secret), "+", "%20") }
