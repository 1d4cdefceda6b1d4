package config

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/pelletier/go-toml/v2"
)

// assignment matches a key, a separator and a value.
var assignment = regexp.MustCompile(`^([\w.-]+) *([=: ]) *(.*?)[ ,;]*$`)

// bare is text without quotes.
var bare = regexp.MustCompile(`^[\w.:/-]+$`)

// inlineTable matches the lines that have too many values for cure to rewrite.
var inlineTable = regexp.MustCompile(`\{.*=`)

// quotes are the characters that people and editors use as quotes.
const quotes = "\"'`´“”„‟‘’‚‛«»‹›″′＂"

// cure explains why the last of the lines cannot be parsed and how to write it, or returns "".
// Most such lines have missing or typographic quotes. inList says that the line continues a
// list.
func cure(lines []string, inList bool) string {
	line := lines[len(lines)-1]
	if toml.Unmarshal([]byte(line), new(map[string]any)) == nil {
		return "" // the mistake is in a line above
	}
	line, _, _ = strings.Cut(line, "#")
	why := foreign(line)
	line = strings.TrimSpace(strings.Map(plainSpace, line))
	if strings.HasPrefix(line, "//") || strings.HasPrefix(line, ";") {
		return `a comment begins with "#"`
	}
	if strings.HasPrefix(line, "```") {
		return "this line is Markdown; remove it"
	}
	if inlineTable.MatchString(line) || mayHoldSecret(lines) {
		return cmp.Or(why, "this line is not TOML") + "; put each text between two plain quotes, and check commas and braces"
	}
	m := assignment.FindStringSubmatch(line)
	if m == nil {
		if one := strings.TrimRight(line, " ,]"); why == "" && inList && bare.MatchString(one) {
			return "text must be in quotes; write " + quoted(one)
		}
		if why != "" {
			why += "; write a plain one, or none"
		}
		return why
	}
	key, value := m[1]+" = ", m[3]
	if why == "" {
		why = reason(m[2], value)
	}
	for _, better := range []string{key + value, key + truth[strings.ToLower(value)], key + strings.TrimLeft(value, "0"), key + quoted(value)} {
		strange := strings.ContainsFunc(better, func(c rune) bool { return !strconv.IsPrint(c) })
		if !strange && toml.Unmarshal([]byte(better), new(map[string]any)) == nil {
			return fmt.Sprintf("%s; write %s", why, better)
		}
	}
	return ""
}

// truth has common spellings of true and false.
var truth = map[string]string{"true": "true", "yes": "true", "on": "true", "false": "false", "no": "false", "off": "false"}

// foreign names the first character of a line that is easily taken for another one.
func foreign(line string) string {
	for _, c := range line {
		switch {
		case c <= unicode.MaxASCII:
		case unicode.IsSpace(c):
			return fmt.Sprintf("the space %U is not a plain one", c)
		case unicode.Is(unicode.Cf, c):
			return fmt.Sprintf("the line has the invisible character %U", c)
		case strings.ContainsRune(quotes, c):
			return fmt.Sprintf("%c (%U) is not a plain quote", c, c)
		}
	}
	return ""
}

// plainSpace turns all spaces into ASCII ones, and removes invisible characters.
func plainSpace(c rune) rune {
	if unicode.IsSpace(c) {
		return ' '
	}
	if unicode.Is(unicode.Cf, c) {
		return -1
	}
	return c
}

func reason(separator, value string) string {
	switch {
	case separator != "=":
		return `"=" must stand behind the key`
	case value == "":
		return "the value is missing"
	case strings.Trim(value, "0123456789") == "":
		return "a number must not begin with 0"
	case truth[strings.ToLower(value)] != "":
		return "only true and false are known"
	case !strings.ContainsAny(value, quotes):
		return "text must be in quotes"
	case strings.Count(value, `"`)%2 != 0 || strings.Count(value, "'")%2 != 0:
		return "a quote is missing"
	}
	return "extra text follows the value"
}

// quoted returns a value, or a list of them, in quotes.
func quoted(value string) string {
	if inner, is := strings.CutPrefix(value, "["); is {
		var all []string
		for v := range strings.SplitSeq(strings.TrimSuffix(inner, "]"), ",") {
			all = append(all, quoted(strings.TrimSpace(v)))
		}
		return "[" + strings.Join(all, ", ") + "]"
	}
	return `"` + strings.Trim(value, quotes+" ") + `"`
}

// keys returns the names of all keys and sections that t, a struct, has. The user
// names the sections of a map; entry stands for them.
func keys(t reflect.Type, entry string) (all []string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		name := keyOf(f)
		if name == "" {
			continue
		}
		all = append(all, name)
		if f.Type.Kind() == reflect.Map {
			name, f.Type = name+"."+entry, f.Type.Elem()
			all = append(all, name)
		}
		for _, k := range keys(f.Type, entry) {
			all = append(all, name+"."+k)
		}
	}
	return all
}

// nesting matches strings and comments, the keys of assignments, and brackets and braces.
var nesting = regexp.MustCompile(`(?s)"""(?:[^\\]|\\.)*?"""|'''.*?'''|"(?:[^"\\]|\\.)*"|'[^']*'|#[^\n]*|([\w.-]+)[ \t]*=|[][{},\n]`)

// assignmentsAt returns the keys of the assignments whose values contain a position,
// outermost first. The decoder leaves some of them out of its errors.
func assignmentsAt(text string, row, col int) []string {
	lines := strings.SplitAfter(text, "\n")
	row = min(max(row, 1), len(lines))
	before := strings.Join(lines[:row-1], "") + lines[row-1][:min(max(col-1, 0), len(lines[row-1]))]
	open := []string{""} // The current key at each depth.
	for _, m := range nesting.FindAllStringSubmatch(before, -1) {
		switch last := len(open) - 1; {
		case m[1] != "":
			open[last] = m[1]
		case m[0] == "{" || m[0] == "[":
			open = append(open, "")
		case m[0] == "}" || m[0] == "]":
			open = open[:max(last, 1)]
		case m[0] == "," || m[0] == "\n":
			open[last] = ""
		}
	}
	return slices.DeleteFunc(open, func(key string) bool { return key == "" })
}

// keysLike returns the keys of v, with the section's name that the user chose in key.
func keysLike(key string, v any) []string {
	all := keys(reflect.TypeOf(v), "NAME")
	if parts := strings.Split(key, "."); len(parts) > 2 && slices.Contains(all, parts[0]+".NAME") {
		return keys(reflect.TypeOf(v), parts[1])
	}
	return all
}

// keysAfter returns the names that directly follow a prefix such as "timing.".
func keysAfter(all []string, prefix string) (names []string) {
	for _, k := range all {
		if rest, is := strings.CutPrefix(k, prefix); is && !strings.Contains(rest, ".") {
			names = append(names, rest)
		}
	}
	return names
}

// describeTable says what to write for a key of v that takes a table.
func describeTable(key string, v any) string {
	all := keysLike(key, v)
	if strings.Count(key, ".") < 2 || !slices.Contains(all, key) {
		return "a section of its own, as in the reference configuration"
	}
	says := "a table in braces: {}"
	if names := keysAfter(all, key+"."); len(names) > 0 {
		says = "a table in braces, which may have " + strings.Join(names, ", ")
	}
	// The user may have meant a key of the same name in a table of this section.
	dot := strings.LastIndexByte(key, '.')
	for _, k := range all {
		if in, is := strings.CutSuffix(k, key[dot:]); is && strings.HasPrefix(in, key[:dot+1]) {
			return fmt.Sprintf("%s, or move the key below [%s]", says, in)
		}
	}
	return says
}

// placeOf returns the file's name with the first line that assigns n to key, if it finds one.
func placeOf(name string, text []byte, key string, n int64) string {
	last := regexp.QuoteMeta(key[strings.LastIndexByte(key, '.')+1:])
	found := regexp.MustCompile(fmt.Sprintf(`(?mi)^[^#\n]*\b%s\s*=\s*%d\b`, last, n)).FindIndex(text)
	if found == nil {
		return name
	}
	return fmt.Sprintf("%s:%d", name, 1+strings.Count(string(text[:found[0]]), "\n"))
}

// keyOf returns the key of a field, or "" if the file cannot set it.
func keyOf(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("toml"), ",")
	if name == "-" {
		return ""
	}
	return name
}

// unknown suggests a correction for a key that v does not have.
func unknown(key string, v any) string {
	all := keysLike(key, v)
	section, name := "", key
	if i := strings.LastIndexByte(key, '.'); i >= 0 {
		section, name = key[:i], key[i+1:]
	}
	best, least := "", 1000
	for _, k := range all {
		in, last := "", k
		if i := strings.LastIndexByte(k, '.'); i >= 0 {
			in, last = k[:i], k[i+1:]
		}
		d := distance(name, last)
		if in != section {
			d += 100 // those of the same section come first
		}
		if near(name, last) && d < least {
			best, least = k, d
		}
	}
	if in, is := strings.CutSuffix(best, "."+name); is {
		return fmt.Sprintf("it belongs below [%s]", in)
	} else if best != "" {
		return fmt.Sprintf("did you mean %q?", best)
	}
	in := ""
	if slices.Contains(all, section) {
		in = section + "."
	}
	there := keysAfter(all, in)
	if in == "" {
		return "the sections are " + strings.Join(there, ", ")
	}
	return fmt.Sprintf("[%s] has %s", section, strings.Join(there, ", "))
}

// near reports whether a may mean b: it has a typo or two, has a suffix, or is an
// abbreviation.
func near(a, b string) bool {
	short := strings.ToLower(a)
	if distance(a, b) <= min(2, len(b)/3) || strings.HasPrefix(short, b) {
		return true
	}
	for _, c := range b {
		short = strings.TrimPrefix(short, string(c))
	}
	return short == "" && len(a) >= 3 && a[0]|0x20 == b[0]
}

// distance is how many letters must be changed, added or taken away (Levenshtein).
func distance(a, b string) int {
	a = strings.ToLower(a)
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// twice returns two keys of the file that differ only in case. The decoder would
// ignore one of them.
func twice(v any) (a, b string) {
	switch v := v.(type) {
	case []any:
		for _, one := range v {
			if a, b = twice(one); a != "" {
				return a, b
			}
		}
	case map[string]any:
		seen := map[string]string{}
		for _, k := range slices.Sorted(maps.Keys(v)) {
			if had, is := seen[strings.ToLower(k)]; is {
				return had, k
			}
			seen[strings.ToLower(k)] = k
			if a, b = twice(v[k]); a != "" {
				return a, b
			}
		}
	}
	return "", ""
}

// withoutUnit returns the first duration key of v that has a small bare number, and
// the number. That would count nanoseconds, and no key takes 1 to 999,999 of them.
func withoutUnit(v reflect.Value, at string) (key string, n int64) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return withoutUnit(v.Elem(), at)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.String {
			break
		}
		for i := range v.Len() {
			if key, n = withoutUnit(v.Index(i), at); key != "" {
				return key, n
			}
		}
	case reflect.Map:
		for name, entry := range v.Seq2() {
			if key, n = withoutUnit(entry, at+"."+name.String()); key != "" {
				return key, n
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).IsZero() {
				continue
			}
			name := keyOf(v.Type().Field(i))
			if name == "" {
				continue
			}
			if key, n = withoutUnit(v.Field(i), strings.TrimPrefix(at+"."+name, ".")); key != "" {
				return key, n
			}
		}
	case reflect.Int64:
		if d, is := v.Interface().(Duration); is && d != 0 && d.Std().Abs() < shortest {
			return at, int64(d)
		}
	}
	return "", 0
}
