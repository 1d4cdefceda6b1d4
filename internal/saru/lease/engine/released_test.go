package engine

import (
	"testing"

	"saru/internal/seal"
	"saru/membership"
)

// The texts of these errors are keys of engine.drops in the JSON status of commit 78f6e5f.
func TestReleasedDropReasonsKeepTheirText(t *testing.T) {
	for err, key := range map[error]string{
		seal.ErrTooShort:        "shorter than a sealed datagram",
		seal.ErrVersion:         "unknown seal version",
		seal.ErrUnknownKey:      "sealed with a key that is not in the keyring",
		seal.ErrForged:          "does not open: forged or damaged",
		seal.ErrReplay:          "replayed or too old",
		membership.ErrTruncated: "truncated message",
		membership.ErrVersion:   "message of another version",
		membership.ErrMalformed: "malformed message",
	} {
		if err.Error() != key {
			t.Errorf("the key %q has become %q", key, err)
		}
	}
}
