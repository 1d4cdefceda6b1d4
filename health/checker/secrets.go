package checker

import (
	"encoding/base64"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"saru/health"
	"saru/internal/check/checkspec"
	"saru/internal/config"
)

// secretEncodings returns the forms in which a secret may come back in an error.
func secretEncodings(secret string) []string {
	quoted := strconv.Quote(secret)
	return []string{quoted[1 : len(quoted)-1], imapEscaper.Replace(secret), secret, checkspec.URLEscape(secret), checkspec.EncodeHex(secret)}
}

// sortLongestFirst sorts secrets for hiding, because a short secret may be a part of a long
// one.
func sortLongestFirst(secrets []string) []string {
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	return slices.DeleteFunc(slices.Compact(secrets), func(secret string) bool { return secret == "" })
}

var (
	secretEnvVarPattern   = regexp.MustCompile(`^\w*` + checkspec.SecretNamePattern + `=(.+)`)
	secretArgumentPattern = regexp.MustCompile(checkspec.SecretNamePattern + `"?[=: ]+([^&\r\n]+)`)

	// userPasswordPattern matches the likes of "redis://ann:PASSWORD@host" and curl's "-u ann:PASSWORD".
	userPasswordPattern = regexp.MustCompile(`://[^/:\s]*:(\S+)@|(?:^|\s)(?:-u ?|--user[ =])["']?[^:\s]+:([^\s"']+)`)

	// argumentLengthPrefixPattern matches what precedes an argument in Redis's arrays and in IMAP's literals.
	argumentLengthPrefixPattern = regexp.MustCompile(`\r?\n\$\d+\r?\n| \{\d+\+?\}\r?\n`)

	// loginCommandPasswordPattern matches IMAP's LOGIN, and the logins of SASL that take several lines.
	loginCommandPasswordPattern = regexp.MustCompile(`(?i)(?:\bLOGIN +(?:"[^"]*"|\S+)\s+|\bAUTH\w* +(?:LOGIN\s+\S+|PLAIN|XOAUTH2|OAUTHBEARER)\r?\n)([^\r\n]+)`)
	passwordPromptPattern       = regexp.MustCompile(`(?i)ass(?:word|phrase)`)
)

// guessSecretsInEnv returns the values of the variables whose names suggest a secret, and
// the passwords of URLs in all variables.
func guessSecretsInEnv(env []string) (values []string) {
	for _, variable := range env {
		if m := secretEnvVarPattern.FindStringSubmatch(variable); m != nil {
			values = append(values, m[1])
		}
		values = append(values, findLoginPasswords(variable)...)
	}
	return values
}

// guessSecretsInText guesses the secrets in a request or a command line: the passwords of URLs,
// and the words that follow the likes of "AUTH ", "?token=" and "--password=".
func guessSecretsInText(text string) (words []string) {
	for _, m := range secretArgumentPattern.FindAllStringSubmatch(text, -1) {
		words = append(words, splitIntoLongWords(m[1])...)
	}
	return append(words, findLoginPasswords(text)...)
}

// splitIntoLongWords splits a text into words. It leaves out very short words, because hiding those
// would only garble the cause.
func splitIntoLongWords(text string) []string {
	words := strings.FieldsFunc(text, func(c rune) bool { return strings.ContainsRune(` ="'`, c) })
	for _, word := range words {
		// A semicolon may end a cookie, or be a part of the secret.
		if strings.Contains(word, ";") {
			words = append(words, strings.Split(word, ";")...)
		}
	}
	return slices.DeleteFunc(words, func(word string) bool { return len(word) <= 3 })
}

func findLoginPasswords(text string) (passwords []string) {
	for _, m := range userPasswordPattern.FindAllStringSubmatch(text, -1) {
		written := m[1] + m[2]
		passwords = append(passwords, written)
		if decoded, err := url.PathUnescape(written); err == nil {
			passwords = append(passwords, secretEncodings(decoded)...)
		}
	}
	return passwords
}

// guessSecretsInSteps guesses the secrets of a dialogue. A login may take several lines or steps.
func guessSecretsInSteps(steps []health.Step) (secrets []string) {
	var words []string
	var dialogue strings.Builder
	prompted := false
	for _, step := range steps {
		// The configuration was validated, so this cannot fail.
		binary, _ := config.ParseHex(step.SendHex)
		text := step.Send + string(binary)
		words = append(words, guessSecretsInText(text)...)
		if prompted {
			words = append(words, splitIntoLongWords(strings.TrimSpace(text))...)
		}
		prompted = prompted && text == "" || passwordPromptPattern.MatchString(step.Expect)
		dialogue.WriteString(text)
	}
	commands := argumentLengthPrefixPattern.ReplaceAllString(dialogue.String(), " ")
	words = append(words, guessSecretsInText(commands)...)
	for _, m := range loginCommandPasswordPattern.FindAllStringSubmatch(commands, -1) {
		words = append(words, splitIntoLongWords(m[1])...)
	}
	for _, word := range words {
		secrets = append(secrets, secretEncodings(word)...)
	}
	return secrets
}

func guessSecretsInHeaders(headers *[]string) []string {
	return guessSecretsInText(strings.Join(checkspec.SliceOrNil(headers), "\n"))
}

func secretsOfHTTPCheck(p *health.HTTP) []string {
	secrets := slices.Concat(guessSecretsInText(p.Path), guessSecretsInText(p.Body), guessSecretsInHeaders(p.Headers), secretEncodings(p.Password))
	if p.User != "" {
		secrets = append(secrets, basicAuthToken(p.User, p.Password))
	}
	if user, password, has := parseURLCredentials(p.Path); has {
		secrets = append(secrets, basicAuthToken(user, password))
	}
	return secrets
}

// basicAuthToken encodes a login for HTTP's Basic authentication (RFC 7617, section 2).
func basicAuthToken(user, password string) string {
	return base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
}

func parseURLCredentials(path string) (user, password string, has bool) {
	u, err := url.Parse(path)
	if err != nil || !u.IsAbs() || u.User == nil {
		return "", "", false
	}
	password, _ = u.User.Password()
	return u.User.Username(), password, true
}
