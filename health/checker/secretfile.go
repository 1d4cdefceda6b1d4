package checker

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode"

	"saru/health"
	"saru/internal/checkspec"
	"saru/internal/config"
)

const (
	rereadSecretsEvery = time.Second
	maxSecretFile      = 64 << 10 // bytes
)

// withSecretFiles returns an exchange that runs the check with the secrets that its files
// hold at that time. A plan is made for each new set of secrets, and takes over the session.
func withSecretFiles(template *plan, c *health.Check) exchange {
	var (
		current cached[*plan]
		secrets map[string]string // of the current plan, by path; guarded by current
	)
	load := func() (*plan, error) {
		found := map[string]string{}
		filled, err := checkspec.WithSecrets(c, func(path string) (secret string, err error) {
			found[path], err = readSecret(path)
			return found[path], err
		})
		if err != nil {
			return nil, err
		}
		if maps.Equal(found, secrets) {
			return current.value, nil
		}
		pl := new(*template)
		pl.exchange, secrets = pl.prepare(filled), found
		for _, secret := range found {
			pl.secrets = slices.Concat(pl.secrets, spellings(secret), longWords(secret))
		}
		pl.secrets = longestFirst(pl.secrets)
		return pl, nil
	}
	return func(s *session) error {
		pl, err := current.get(rereadSecretsEvery, load)
		if err != nil {
			return err
		}
		s.plan = pl
		return pl.exchange(s)
	}
}

// readSecret returns the one line of a file, without the blanks around it. An empty file
// is an error, because editors and scripts empty a file before they write it.
func readSecret(path string) (string, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe must not block the open
	if err != nil {
		return "", err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxSecretFile {
		return "", fmt.Errorf("%s is not a regular file of at most %d KiB", path, maxSecretFile>>10)
	}
	text, err := io.ReadAll(io.LimitReader(file, maxSecretFile))
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(string(config.Text(text)))
	switch {
	case secret == "":
		return "", fmt.Errorf("%s is empty; write the secret into it", path)
	case strings.ContainsFunc(secret, unicode.IsControl):
		return "", fmt.Errorf("%s has several lines or a control character; leave only the secret in it", path)
	}
	return secret, nil
}
