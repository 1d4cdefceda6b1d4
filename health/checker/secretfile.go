package checker

import (
	"maps"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkspec"
	"saru/internal/config"
)

const rereadSecretsEvery = time.Second

// withSecretFiles returns an exchange that runs the check with the secrets that its files
// hold at that time. A plan is made for each new set of secrets, and takes over the session.
func withSecretFiles(template *plan, c *health.Check) exchange {
	var (
		current cached[*plan]
		secrets map[string]string // These are the current plan's secrets by path. The lock current guards them.
	)
	load := func() (*plan, error) {
		found := map[string]string{}
		filled, err := checkspec.WithSecrets(c, func(path string) (secret string, err error) {
			found[path], err = config.ReadSecret(path)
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
