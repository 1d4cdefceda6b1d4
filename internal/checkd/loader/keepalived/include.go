package keepalived

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// Files gives access to included files.
type Files interface {
	ReadFile(name string) ([]byte, error)
	Glob(pattern string) ([]string, error)
}

var includeKeywords = []string{"include", "includer", "includem", "includew", "includeb", "includea"}

// An includeCache keeps what includes have read. Thousands of real servers may include one file.
type includeCache struct {
	namesByPattern map[string][]string
	fileByName     map[string]includedFile
}

type includedFile struct {
	text []byte
	err  error
}

// maxAlternatives bounds the patterns for which the braces of one include stand.
const maxAlternatives = 1000

func (p *preprocessor) include(at settings.FileLine, keyword, pattern string, depth int) {
	patterns := expandBraces(pattern)
	if len(patterns) > maxAlternatives {
		p.RefuseAtLimit(at, "the braces of this include stand for more than %s names; use a wildcard", input.FormatCount(maxAlternatives))
		return
	}
	var names []string
	for _, one := range patterns {
		if !filepath.IsAbs(one) {
			one = filepath.Join(filepath.Dir(at.File), one)
		}
		found := []string{one}
		// As in glob(3), one alternative in braces need not exist.
		if len(patterns) > 1 || strings.ContainsAny(one, "*?[") {
			found = p.findMatches(at, one)
		}
		if len(patterns) == 1 {
			pattern = one
		}
		p.includeCount += max(len(found), 1)
		if p.includeCount > input.MaxIncludes {
			p.refuseExpansion(at, input.FormatCount(input.MaxIncludes)+" included files")
		}
		names = append(names, found...)
		if p.HasExceededLimit() {
			return
		}
	}
	if len(names) == 0 {
		p.Remarkf(at, "include %s matches no file", pattern)
	}
	for _, name := range names {
		switch f := p.readIncluded(name); {
		case errors.Is(f.err, input.ErrRefused):
			p.RefuseAtLimit(at, "include: %v", f.err)
		case errors.Is(f.err, fs.ErrNotExist) && keyword == "include":
			// Only the keyword's other forms make keepalived insist on the file.
			p.MarkIncomplete(at, "%s is missing", name)
			p.Remarkf(at, "include %s matches no file", pattern)
		case f.err != nil:
			p.Errorf(at, "include: %v", f.err)
		case p.checkDepth(at, depth):
			p.processText(at, name, f.text, depth)
		}
		if p.HasExceededLimit() {
			return
		}
	}
}

func (p *preprocessor) readIncluded(name string) includedFile {
	f, known := p.fileByName[name]
	if !known {
		f.text, f.err = p.files.ReadFile(name)
		// The copy leaves out the reader's spare room, which adds up over many small files.
		f.text = slices.Clone(config.NormalizeText(f.text))
		if p.fileByName == nil {
			p.fileByName = map[string]includedFile{}
		}
		p.fileByName[name] = f
	}
	return f
}

func (p *preprocessor) findMatches(at settings.FileLine, pattern string) []string {
	if names, known := p.namesByPattern[pattern]; known {
		return names
	}
	names, err := p.files.Glob(pattern)
	if errors.Is(err, input.ErrRefused) {
		p.RefuseAtLimit(at, "include %s: %v", pattern, err)
	} else if err != nil {
		p.Errorf(at, "include %s: %v", pattern, err)
	}
	// As in glob(3), a wildcard does not match a hidden file.
	names = slices.DeleteFunc(names, func(name string) bool { return filepath.Base(name)[0] == '.' && filepath.Base(pattern)[0] != '.' })
	if p.namesByPattern == nil {
		p.namesByPattern = map[string][]string{}
	}
	p.namesByPattern[pattern] = names
	return names
}

// expandBraces returns the patterns that "{a,b}.conf" stands for, in order (GLOB_BRACE in
// glob(3)). It gives up soon after maxAlternatives.
func expandBraces(pattern string) (all []string) {
	// No path is longer (PATH_MAX), and the limit bounds the depth of the calls.
	const maxPatternSize = 4096
	start := strings.IndexByte(pattern, '{')
	if start < 0 || len(pattern) > maxPatternSize {
		return []string{pattern}
	}
	var alternatives []string
	for i, from, depth := start+1, start+1, 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == ',' && depth == 0:
			alternatives, from = append(alternatives, pattern[from:i]), i+1
		case c == '}':
			for _, one := range append(alternatives, pattern[from:i]) {
				all = append(all, expandBraces(pattern[:start]+one+pattern[i+1:])...)
				if len(all) > maxAlternatives {
					break
				}
			}
			return all
		}
	}
	return []string{pattern}
}
