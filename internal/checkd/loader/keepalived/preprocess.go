package keepalived

import (
	"errors"
	"io/fs"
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

// These limit includes and parameters, which may refer to themselves.
const (
	maxNestingDepth = 32
	// maxLineBytes bounds the bytes of a line after substitution.
	maxLineBytes = 64 << 10
	// maxExpandedBytes bounds the bytes of all expansions together.
	maxExpandedBytes = 64 << 20
)

var (
	definitionPattern          = regexp.MustCompile(`(?s)^\$([A-Za-z_]\w*)=(.*)`)
	continuedDefinitionPattern = regexp.MustCompile(`^(@\S+\s+)?\$\w+=.*\\$`)
	parameterPattern           = regexp.MustCompile(`\$\{\w+\}|\$\w+(\s|$)`)
	includeKeywords            = []string{"include", "includer", "includem", "includew", "includeb", "includea"}
)

// A preprocessor resolves conditions, parameters and includes, and feeds a tree.
type preprocessor struct {
	*treeBuilder
	configID          string
	files             Files
	parameters        map[string]string
	expandedBytes     int
	hasExceededLimits bool
}

func (p *preprocessor) processFile(name string, text []byte, depth int) {
	// pending has the lines of a continued definition so far.
	var pending []string
	var start settings.FileLine
	for at, line := range settings.Lines(name, text) {
		if line = p.ToUTF8(at, strings.TrimFunc(cutComment(line), settings.IsBlank)); line == "" {
			continue
		}
		if pending == nil {
			start = at
		}
		if head, more := strings.CutSuffix(line, `\`); more && (pending != nil || continuedDefinitionPattern.MatchString(line)) {
			pending = append(pending, strings.TrimSpace(head))
			continue
		}
		p.processLine(start, strings.Join(append(pending, line), "\n"), depth)
		pending = nil
	}
	if pending != nil {
		p.Errorf(start, "the file ends inside this definition; remove the last backslash")
	}
}

// countExpandedBytes counts some expanded bytes, and reports whether the limits are kept.
func (p *preprocessor) countExpandedBytes(at settings.FileLine, depth, size int) bool {
	if p.expandedBytes += size; depth > maxNestingDepth || p.expandedBytes > maxExpandedBytes {
		p.reportExceededLimits(at)
	}
	return !p.hasExceededLimits
}

func (p *preprocessor) reportExceededLimits(at settings.FileLine) {
	if !p.hasExceededLimits {
		p.Errorf(at, "includes or parameters expand too far; one of them may refer to itself")
	}
	p.hasExceededLimits = true
}

func (p *preprocessor) processLine(at settings.FileLine, line string, depth int) {
	if line = strings.TrimSpace(line); !p.countExpandedBytes(at, depth, len(line)+1) || line == "" {
		return
	}
	if line[0] == '@' {
		condition := strings.Fields(line)[0]
		id, negated := strings.CutPrefix(p.substituteParameters(at, condition[1:]), "^")
		if (id == p.configID) != negated {
			p.processLine(at, line[len(condition):], depth+1)
		} else {
			p.Remarkf(at, "%s is not taken: the configuration id is %q, from the host name or checkd's --id", condition, p.configID)
		}
		return
	}
	if m := definitionPattern.FindStringSubmatch(line); m != nil {
		p.parameters[m[1]] = m[2]
		return
	}
	if replaced := p.substituteParameters(at, line); replaced != line {
		if len(replaced) > maxLineBytes {
			p.reportExceededLimits(at)
		}
		for part := range strings.SplitSeq(replaced, "\n") {
			p.processLine(at, part, depth+1)
		}
		return
	}
	if line[0] == '~' {
		p.Errorf(at, "~SEQ and ~LST are not supported; write the lines out")
		return
	}
	p.currentLine = strings.ReplaceAll(strings.ReplaceAll(line, "${_HASH}", "#"), "${_BANG}", "!")
	words, ok := splitWords(p.currentLine)
	if !ok {
		p.Remarkf(at, "a quote is missing or typographic, and is read as keepalived reads it; use two plain ones")
	}
	switch {
	case len(words) >= 2 && slices.Contains(includeKeywords, words[0].text):
		p.include(at, words[0].text, words[1].text, depth+1)
	default:
		p.readLine(at, words)
	}
}

// substituteParameters replaces the defined parameters of a line once.
func (p *preprocessor) substituteParameters(at settings.FileLine, line string) string {
	if !strings.Contains(line, "$") {
		return line
	}
	p.parameters["_PWD"], _ = filepath.Abs(filepath.Dir(at.File))
	return parameterPattern.ReplaceAllStringFunc(line, func(match string) string {
		name := strings.TrimSpace(match)
		value, defined := p.parameters[strings.Trim(name, "${}")]
		if !defined || !p.countExpandedBytes(at, 0, len(value)) {
			return match
		}
		return value + match[len(name):]
	})
}

func (p *preprocessor) include(at settings.FileLine, keyword, pattern string, depth int) {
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
		if text, err := p.files.ReadFile(name); errors.Is(err, fs.ErrNotExist) && keyword == "include" {
			// Only the keyword's other forms make keepalived insist on the file.
			p.Remarkf(at, "include %s matches no file", pattern)
		} else if err != nil {
			p.Errorf(at, "include: %v", err)
		} else if p.countExpandedBytes(at, depth, len(text)) {
			p.processFile(name, text, depth)
		}
	}
}
