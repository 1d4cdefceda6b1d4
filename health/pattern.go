package health

import (
	"fmt"

	"saru/internal/perlre"
)

// A Pattern is a regular expression in Perl's syntax. A text may match it as bytes or as
// UTF-8, but only as UTF-8 if it names a Unicode character or property. It matches in
// linear time unless it needs look-around, back references or possessive repeats.
type Pattern struct {
	source string
	re     *perlre.Regexp
}

// CompilePattern compiles a Pattern. The empty one matches everything.
func CompilePattern(source string) (*Pattern, error) {
	re, err := perlre.Compile(source)
	if err != nil {
		return nil, fmt.Errorf("%q is not a regular expression: %w", source, err)
	}
	return &Pattern{source, re}, nil
}

func (p *Pattern) String() string { return p.source }

// Match reports whether the text contains a match. As in Perl, $ also matches before a final
// line end. An error means that the match needed too much backtracking, or waited too long for
// other matches that backtrack.
func (p *Pattern) Match(text []byte) (bool, error) { return p.re.MatchEitherWay(text) }
