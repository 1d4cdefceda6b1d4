package config

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/pelletier/go-toml/v2"
)

// assignmentPattern matches a key, a separator and a value.
var assignmentPattern = regexp.MustCompile(`^([\w.-]+) *([=: ]) *(.*?)[ ,;]*$`)

// bareWordPattern matches text without quotes.
var bareWordPattern = regexp.MustCompile(`^[\w.:/-]+$`)

// inlineTablePattern matches a line with a table in braces, which has too many values for
// syntaxHint to suggest a corrected line.
var inlineTablePattern = regexp.MustCompile(`\{.*=`)

// quoteChars are the characters that people and editors use as quotes.
const quoteChars = "\"'`´“”„‟‘’‚‛«»‹›″′＂"

// maxExplainedLineSize is the length of the longest line for which a corrected one is suggested.
const maxExplainedLineSize = 2 << 10

// plainSyntaxAdvice is the remedy for a line that an error does not quote.
const plainSyntaxAdvice = "; put each text between two plain quotes, and check commas and braces"

// syntaxHint explains why the last of the lines cannot be parsed and how to write it, or
// returns "". Most such lines have missing or typographic quotes. inList is true if the line
// continues a list. v is what the file is decoded into.
func syntaxHint(lines []string, inList bool, v any) string {
	line := lines[len(lines)-1]
	if len(line) > maxExplainedLineSize {
		return cmp.Or(describeLookalikeChar(line), "this line is not TOML") + plainSyntaxAdvice
	}
	if toml.Unmarshal([]byte(line), new(map[string]any)) == nil {
		// The mistake is in an earlier line.
		return ""
	}
	line, _, _ = strings.Cut(line, "#")
	why := describeLookalikeChar(line)
	line = strings.TrimSpace(strings.Map(normalizeSpace, line))
	if strings.HasPrefix(line, "//") || strings.HasPrefix(line, ";") {
		return `a comment begins with "#"`
	}
	if strings.HasPrefix(line, "```") {
		return "this line is Markdown; remove it"
	}
	// The header of a section is never quoted below, and the decoder explains it better.
	isHeader := strings.HasPrefix(line, "[")
	if inlineTablePattern.MatchString(line) || !isHeader && mayHoldSecret(lines, v) {
		return cmp.Or(why, "this line is not TOML") + plainSyntaxAdvice
	}
	m := assignmentPattern.FindStringSubmatch(line)
	if m == nil {
		if one := strings.TrimRight(line, " ,]"); why == "" && inList && bareWordPattern.MatchString(one) {
			return "text must be in quotes; write " + quoteValue(one)
		}
		if why != "" {
			why += "; write a plain one, or none"
		}
		return why
	}
	key, value := m[1]+" = ", m[3]
	if why == "" {
		why = describeBadAssignment(m[2], value)
	}
	for _, better := range []string{key + value, key + boolSpellings[strings.ToLower(value)], key + strings.TrimLeft(value, "0"), key + quoteValue(value)} {
		unprintable := strings.ContainsFunc(better, func(c rune) bool { return !strconv.IsPrint(c) })
		if !unprintable && toml.Unmarshal([]byte(better), new(map[string]any)) == nil {
			return fmt.Sprintf("%s; write %s", why, better)
		}
	}
	return ""
}

// boolSpellings maps common spellings of true and false to those of TOML.
var boolSpellings = map[string]string{"true": "true", "yes": "true", "on": "true", "false": "false", "no": "false", "off": "false"}

// describeLookalikeChar describes the first character of a line that is easily mistaken for an
// ASCII character, or returns "".
func describeLookalikeChar(line string) string {
	for _, c := range line {
		switch {
		case c <= unicode.MaxASCII:
		case unicode.IsSpace(c):
			return fmt.Sprintf("the space %U is not a plain one", c)
		case unicode.Is(unicode.Cf, c):
			return fmt.Sprintf("the line has the invisible character %U", c)
		case strings.ContainsRune(quoteChars, c):
			return fmt.Sprintf("%c (%U) is not a plain quote", c, c)
		}
	}
	return ""
}

// normalizeSpace turns all spaces into ASCII ones, and removes invisible characters.
func normalizeSpace(c rune) rune {
	if unicode.IsSpace(c) {
		return ' '
	}
	if unicode.Is(unicode.Cf, c) {
		return -1
	}
	return c
}

// describeBadAssignment says what is wrong with an assignment that cannot be parsed.
func describeBadAssignment(separator, value string) string {
	switch {
	case separator != "=":
		return `"=" must stand behind the key`
	case value == "":
		return "the value is missing"
	case strings.Trim(value, "0123456789") == "":
		return "a number must not begin with 0"
	case boolSpellings[strings.ToLower(value)] != "":
		return "only true and false are known"
	case !strings.ContainsAny(value, quoteChars):
		return "text must be in quotes"
	case strings.Count(value, `"`)%2 != 0 || strings.Count(value, "'")%2 != 0:
		return "a quote is missing"
	}
	return "extra text follows the value"
}

// quoteValue returns a value, or a list of them, in quotes.
func quoteValue(value string) string {
	if inner, is := strings.CutPrefix(value, "["); is {
		var all []string
		for v := range strings.SplitSeq(strings.TrimSuffix(inner, "]"), ",") {
			all = append(all, quoteValue(strings.TrimSpace(v)))
		}
		return "[" + strings.Join(all, ", ") + "]"
	}
	return `"` + strings.Trim(value, quoteChars+" ") + `"`
}
