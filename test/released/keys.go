package released

import (
	"fmt"
	"slices"
	"testing"

	"github.com/pelletier/go-toml/v2"
)

// ConfigDefaults returns each key of a configuration file with its default, as lines of
// TOML. f is the struct of sections that holds them.
func ConfigDefaults(t *testing.T, f any) (all []string) {
	t.Helper()
	text, err := toml.Marshal(f)
	if err != nil {
		t.Fatal(err)
	}
	var sections map[string]map[string]any
	if err := toml.Unmarshal(text, &sections); err != nil {
		t.Fatal(err)
	}
	for section, keys := range sections {
		for key, value := range keys {
			line, err := toml.Marshal(map[string]any{key: value})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, fmt.Sprintf("%s.%s", section, line[:len(line)-1]))
		}
	}
	slices.Sort(all)
	return all
}
