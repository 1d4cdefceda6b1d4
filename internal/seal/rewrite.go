package seal

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"saru/internal/config"
)

// RewriteKeyFile returns the content of a key file that has the keys with the given fingerprints,
// in that order. They come from content and from newKey, which may be empty. The result keeps the
// comments and the seed of content. Errors never quote a key.
func RewriteKeyFile(content []byte, newKey string, fingerprints []string) ([]byte, error) {
	set, err := parseKeySet(content)
	if err != nil {
		return nil, err
	}
	known := set.keys
	if newKey != "" {
		added, err := parseKeySet([]byte(newKey))
		if err != nil {
			return nil, fmt.Errorf("the new key: %w", err)
		}
		known = slices.Concat(known, added.keys)
	}
	var out []byte
	for line := range strings.Lines(string(config.NormalizeText(content))) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") {
			out = fmt.Appendln(out, line)
		}
	}
	for _, fingerprint := range fingerprints {
		i := slices.IndexFunc(known, func(k clusterKey) bool { return k.fingerprint() == fingerprint })
		if i < 0 {
			return nil, fmt.Errorf("the key file has no key with the fingerprint %.8q", fingerprint)
		}
		out = fmt.Appendln(out, known[i].encode())
	}
	out = fmt.Appendln(out, "seed", set.seed().encode())
	if _, err := parseKeySet(out); err != nil {
		return nil, fmt.Errorf("the next key file: %w", err)
	}
	return out, nil
}

func (k *clusterKey) encode() string { return base64.StdEncoding.EncodeToString(k.secret[:]) }
