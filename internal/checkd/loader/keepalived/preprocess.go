package keepalived

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/checkd/settings"
)

// Files gives access to included files.
type Files interface {
	ReadFile(name string) ([]byte, error)
	Glob(pattern string) ([]string, error)
}

// Limits for includes and parameters, which may refer to themselves.
const (
	maxDepth     = 32
	maxLine      = 64 << 10 // bytes, after substitution
	maxExpansion = 64 << 20 // bytes in all
)

var (
	definition = regexp.MustCompile(`(?s)^\$([A-Za-z_]\w*)=(.*)`)
	continued  = regexp.MustCompile(`^(@\S+\s+)?\$\w+=.*\\$`)
	parameter  = regexp.MustCompile(`\$\{\w+\}|\$\w+(\s|$)`)
	includes   = []string{"include", "includer", "includem", "includew", "includeb", "includea"}
)

// A preprocessor resolves conditions, parameters and includes, and feeds a tree.
type preprocessor struct {
	*tree
	id         string
	files      Files
	parameters map[string]string
	expanded   int
	overrun    bool
}

func (p *preprocessor) file(name string, text []byte, depth int) {
	var pending []string // the lines of a definition so far
	var start settings.Place
	for at, line := range settings.Lines(name, text) {
		if line = p.UTF8(at, strings.TrimFunc(cutComment(line), settings.Blank)); line == "" {
			continue
		}
		if pending == nil {
			start = at
		}
		if head, more := strings.CutSuffix(line, `\`); more && (pending != nil || continued.MatchString(line)) {
			pending = append(pending, strings.TrimSpace(head))
			continue
		}
		p.line(start, strings.Join(append(pending, line), "\n"), depth)
		pending = nil
	}
	if pending != nil {
		p.Errorf(start, "the file ends inside this definition; remove the last backslash")
	}
}

// within counts some expanded bytes and reports whether the limits are kept.
func (p *preprocessor) within(at settings.Place, depth, size int) bool {
	if p.expanded += size; depth > maxDepth || p.expanded > maxExpansion {
		p.giveUp(at)
	}
	return !p.overrun
}

func (p *preprocessor) giveUp(at settings.Place) {
	if !p.overrun {
		p.Errorf(at, "includes or parameters expand too far; one of them may refer to itself")
	}
	p.overrun = true
}

func (p *preprocessor) line(at settings.Place, line string, depth int) {
	if line = strings.TrimSpace(line); !p.within(at, depth, len(line)+1) || line == "" {
		return
	}
	if line[0] == '@' {
		condition := strings.Fields(line)[0]
		id, negated := strings.CutPrefix(p.substitute(at, condition[1:]), "^")
		if (id == p.id) != negated {
			p.line(at, line[len(condition):], depth+1)
		} else {
			p.Remarkf(at, "%s is not taken: the configuration id is %q; see --id", condition, p.id)
		}
		return
	}
	if m := definition.FindStringSubmatch(line); m != nil {
		p.parameters[m[1]] = m[2]
		return
	}
	if replaced := p.substitute(at, line); replaced != line {
		if len(replaced) > maxLine {
			p.giveUp(at)
		}
		for part := range strings.SplitSeq(replaced, "\n") {
			p.line(at, part, depth+1)
		}
		return
	}
	if line[0] == '~' {
		p.Errorf(at, "~SEQ and ~LST are not supported; write the lines out")
		return
	}
	words, ok := split(strings.ReplaceAll(strings.ReplaceAll(line, "${_HASH}", "#"), "${_BANG}", "!"))
	switch {
	case !ok:
		p.Errorf(at, "a quote is missing or typographic; use two plain ones")
	case len(words) == 2 && slices.Contains(includes, words[0].text):
		p.include(at, words[1].text, depth+1)
	default:
		p.add(at, words)
	}
}

// substitute replaces the defined parameters of a line once.
func (p *preprocessor) substitute(at settings.Place, line string) string {
	if !strings.Contains(line, "$") {
		return line
	}
	p.parameters["_PWD"], _ = filepath.Abs(filepath.Dir(at.File))
	return parameter.ReplaceAllStringFunc(line, func(match string) string {
		name := strings.TrimSpace(match)
		value, defined := p.parameters[strings.Trim(name, "${}")]
		if !defined || !p.within(at, 0, len(value)) {
			return match
		}
		return value + match[len(name):]
	})
}

func (p *preprocessor) include(at settings.Place, pattern string, depth int) {
	if strings.Contains(pattern, "{") {
		p.Errorf(at, "include %s: braces are not supported; write one include for each alternative", pattern)
		return
	}
	if !filepath.IsAbs(pattern) {
		pattern = filepath.Join(filepath.Dir(at.File), pattern)
	}
	names := []string{pattern}
	if strings.ContainsAny(pattern, "*?[") {
		var err error
		if names, err = p.files.Glob(pattern); err != nil {
			p.Errorf(at, "include %s: %v", pattern, err)
		}
		// As in glob(3), a wildcard does not match a hidden file.
		names = slices.DeleteFunc(names, func(name string) bool { return filepath.Base(name)[0] == '.' && filepath.Base(pattern)[0] != '.' })
		if len(names) == 0 {
			p.Remarkf(at, "include %s matches no file", pattern)
		}
	}
	for _, name := range names {
		if text, err := p.files.ReadFile(name); err != nil {
			p.Errorf(at, "include: %v", err)
		} else if p.within(at, depth, len(text)) {
			p.file(name, text, depth)
		}
	}
}
