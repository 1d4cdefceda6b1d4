package settings

import (
	"reflect"
	"strings"
	"testing"

	"saru/internal/config"
	"saru/internal/released"
)

// A released key is there, and one that is left out means what it did.
func TestReleasedKeys(t *testing.T) {
	released.Keep(t, "keys", released.Defaults(t, DefaultFile()))
}

// Each line of the list sets keys to values that packaging/saru.toml of commit 78f6e5f
// names. They are still good, and have an effect.
func TestReleasedValues(t *testing.T) {
	for _, line := range released.Lines(t, "values") {
		if strings.Contains(line, "addresses =") {
			line += "\ncluster.key_file = 'KEY'" // a share has always needed one
		}
		s, err := load(t, line)
		if err == nil && reflect.DeepEqual(s.File, DefaultFile()) || err != nil && !config.IsLate(err) {
			t.Errorf("%s: %v", line, err)
		}
	}
}
