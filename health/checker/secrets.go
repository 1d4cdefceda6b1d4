package checker

import (
	"encoding/base64"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"saru/health"
	"saru/internal/checkspec"
	"saru/internal/hexbytes"
)

// secretForms returns the forms in which a secret may come back in an error.
func secretForms(secret string) []string {
	quoted := strconv.Quote(secret)
	return []string{quoted[1 : len(quoted)-1], imapEscaper.Replace(secret), secret, checkspec.URLEscape(secret), checkspec.Hex(secret)}
}

// sortLongestFirst sorts secrets for hiding, because a short secret may be a part of a long
// one.
func sortLongestFirst(secrets []string) []string {
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	return slices.DeleteFunc(slices.Compact(secrets), func(secret string) bool { return secret == "" })
}

const secretName = `(?i)(?:auth|pass|pwd|secret|token|key|community|cookie)[\w-]*`

var (
	secretVariable = regexp.MustCompile(`^\w*` + secretName + `=(.+)`)
	secretArgument = regexp.MustCompile(secretName + `"?[=: ]+([^&\r\n]+)`)

	// loginPassword matches the likes of "redis://ann:PASSWORD@host" and curl's "-u ann:PASSWORD".
	loginPassword = regexp.MustCompile(`://[^/:\s]*:(\S+)@|(?:^|\s)(?:-u ?|--user[ =])["']?[^:\s]+:([^\s"']+)`)

	// lengthPrefix matches what precedes an argument in Redis's arrays and in IMAP's literals.
	lengthPrefix = regexp.MustCompile(`\r?\n\$\d+\r?\n| \{\d+\+?\}\r?\n`)

	// dialoguePassword matches IMAP's LOGIN, and the logins of SASL that take several lines.
	dialoguePassword = regexp.MustCompile(`(?i)(?:\bLOGIN +(?:"[^"]*"|\S+)\s+|\bAUTH\w* +(?:LOGIN\s+\S+|PLAIN|XOAUTH2|OAUTHBEARER)\r?\n)([^\r\n]+)`)
	passwordPrompt   = regexp.MustCompile(`(?i)ass(?:word|phrase)`)
)

// secretValues returns the values of the variables whose names suggest a secret, and
// the passwords of URLs in all variables.
func secretValues(env []string) (values []string) {
	for _, variable := range env {
		if m := secretVariable.FindStringSubmatch(variable); m != nil {
			values = append(values, m[1])
		}
		values = append(values, loginPasswords(variable)...)
	}
	return values
}

// secretWords guesses the secrets in a request or a command line: the passwords of URLs,
// and the words that follow the likes of "AUTH ", "?token=" and "--password=".
func secretWords(text string) (words []string) {
	for _, m := range secretArgument.FindAllStringSubmatch(text, -1) {
		words = append(words, longWords(m[1])...)
	}
	return append(words, loginPasswords(text)...)
}

// longWords splits a text into words. It leaves out very short words, because hiding those
// would only garble the cause.
func longWords(text string) []string {
	words := strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(` ="'`, c) })
	for _, word := range words {
		// A semicolon may end a cookie, or be a part of the secret.
		if strings.Contains(word, ";") {
			words = append(words, strings.Split(word, ";")...)
		}
	}
	return slices.DeleteFunc(words, func(word string) bool { return len(word) <= 3 })
}

func loginPasswords(text string) (passwords []string) {
	for _, m := range loginPassword.FindAllStringSubmatch(text, -1) {
		written := m[1] + m[2]
		passwords = append(passwords, written)
		if decoded, err := url.PathUnescape(written); err == nil {
			passwords = append(passwords, secretForms(decoded)...)
		}
	}
	return passwords
}

// stepSecrets guesses the secrets of a dialogue. A login may take several lines or steps.
func stepSecrets(steps []health.Step) (secrets []string) {
	var words []string
	var dialogue strings.Builder
	prompted := false
	for _, step := range steps {
		// The configuration was validated, so this cannot fail.
		binary, _ := hexbytes.Parse(step.SendHex)
		text := step.Send + string(binary)
		if words = append(words, secretWords(text)...); prompted {
			words = append(words, longWords(strings.TrimSpace(text))...)
		}
		prompted = prompted && text == "" || passwordPrompt.MatchString(step.Expect)
		dialogue.WriteString(text)
	}
	commands := lengthPrefix.ReplaceAllString(dialogue.String(), " ")
	words = append(words, secretWords(commands)...)
	for _, m := range dialoguePassword.FindAllStringSubmatch(commands, -1) {
		words = append(words, longWords(m[1])...)
	}
	for _, word := range words {
		secrets = append(secrets, secretForms(word)...)
	}
	return secrets
}

func headerSecrets(headers *[]string) []string {
	return secretWords(strings.Join(checkspec.List(headers), "\n"))
}

func httpSecrets(p *health.HTTP) []string {
	secrets := slices.Concat(secretWords(p.Path), secretWords(p.Body), headerSecrets(p.Headers), secretForms(p.Password))
	if p.User != "" {
		secrets = append(secrets, basicToken(p.User, p.Password))
	}
	if user, password, has := urlLogin(p.Path); has {
		secrets = append(secrets, basicToken(user, password))
	}
	return secrets
}

// basicAuthToken encodes a login for HTTP's Basic authentication (RFC 7617, section 2).
func basicToken(user, password string) string {
	return base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
}

func urlLogin(path string) (user, password string, has bool) {
	u, err := url.Parse(path)
	if err != nil || !u.IsAbs() || u.User == nil {
		return "", "", false
	}
	password, _ = u.User.Password()
	return u.User.Username(), password, true
}
