package health

import (
	"slices"
	"strings"
	"testing"
)

func TestSplitCommandFollowsShellQuoting(t *testing.T) {
	for line, want := range map[string][]string{
		` a  "b c"d '' $X;`: {"a", "b cd", "", "$X;"},
		`a\ b "\d\"" '\'`:   {"a b", `\d"`, `\`},
		`a "b`:              nil,
		`a\`:                nil,
		`"" a`:              nil,
	} {
		if got, err := SplitCommand(line); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%s gives %q, %v", line, got, err)
		}
	}
}

func FuzzSplitCommand(f *testing.F) {
	f.Add(`a "b's" c\ d`)
	f.Fuzz(func(t *testing.T, line string) {
		words, _ := SplitCommand(line)
		var quoted strings.Builder
		for _, word := range words {
			quoted.WriteString(" '" + strings.ReplaceAll(word, "'", `'\''`) + "'")
		}
		if again, _ := SplitCommand(quoted.String()); !slices.Equal(again, words) {
			t.Errorf("%q became %q", words, again)
		}
	})
}
