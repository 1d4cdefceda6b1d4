package report

import (
	_ "embed"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

const (
	// hidden stands for whatever is left out.
	hidden = "<hidden>"
	// maxDigits is how many digits a word may have outside addresses and times. It is enough
	// for a port and for a range of buckets.
	maxDigits = 6
	// minSecretLen is the length from which a part of a secret counts as secret itself.
	minSecretLen = 4
	// maxTextSize bounds one line or one string of an answer, in bytes.
	maxTextSize = 4000
)

// knownWords has the words of the programs' messages, in lower case.
//
//go:embed words.txt
var knownWords string

var (
	// harmlessFormPattern matches IPv4 and MAC addresses, dates, times, and the places of a stack
	// trace, in lower case.
	harmlessFormPattern = regexp.MustCompile(`\b(?:` + strings.Join([]string{
		`\d{1,3}(?:\.\d{1,3}){3}(?:/\d\d?)?(?::\d{1,5})?`,
		`[[:xdigit:]]{2}(?::[[:xdigit:]]{2}){5}`,
		`(?:\d{4}-\d\d-\d\dt)?\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:z|[+-]\d\d:?\d\d)?`,
		`\d{4}-\d\d-\d\d`,
		`(?:\d{1,5}h)?(?:\d\d?m)?\d{1,3}(?:\.\d{1,9})?[nµm]?s`,
		`saru/[a-z0-9_/]+\.go:\d{1,5}`,
	}, "|") + `)\b`)
	// numberPattern matches a number, perhaps with a unit.
	numberPattern = regexp.MustCompile(`^(\d{1,5})(?:[hmdk]|[kmg]i?b)?$`)
	// attributePattern matches the key with which an attribute of the log begins.
	attributePattern = regexp.MustCompile(`^[a-z_]+=`)
	// fingerprintPattern matches the fingerprint of a cluster's key, which reveals
	// nothing of the key.
	fingerprintPattern = regexp.MustCompile(`\b[0-9a-f]{8}\b`)
	wordPattern        = regexp.MustCompile(`\S+`)
)

// A wordFilter hides each word of a text that is not known to be harmless. A word reaches from
// blank to blank, and is shown whole or not at all. It has terms, which punctuation such as "="
// divides, and each term has runs of letters and digits.
type wordFilter struct {
	// allowed has runs, in lower case, and whole terms of names.
	allowed map[string]bool
	// denied has the terms, numbers, joints and pairs of words from the configuration's secrets,
	// which might otherwise pass because they consist of known words.
	denied map[string]bool
}

func newWordFilter() *wordFilter {
	f := &wordFilter{allowed: map[string]bool{}, denied: map[string]bool{}}
	for word := range strings.FieldsSeq(knownWords) {
		f.allowed[word] = true
	}
	return f
}

func splitTerms(text string) (terms []string) {
	for term := range strings.FieldsFuncSeq(strings.ToLower(text), func(c rune) bool {
		return unicode.IsSpace(c) || strings.ContainsRune("\"'`=?&@,;()[]{}<>|\\", c)
	}) {
		if !isAddress(term) {
			term = strings.Trim(term, ".:")
		}
		if term != "" {
			terms = append(terms, term)
		}
	}
	return terms
}

func splitRuns(term string) []string {
	return strings.FieldsFunc(term, func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsNumber(c) })
}

// isAddress reports whether term is an address or a network. A zone may be any text.
func isAddress(term string) bool {
	if _, err := netip.ParsePrefix(term); err == nil {
		return true
	}
	a, err := netip.ParseAddr(term)
	return err == nil && a.Zone() == ""
}

// isPortRange reports whether term is a short range of ports, such as 7946-7947.
func isPortRange(term string) bool {
	from, to, _ := strings.Cut(term, "-")
	low, lowErr := strconv.ParseUint(from, 10, 16)
	high, highErr := strconv.ParseUint(to, 10, 16)
	return lowErr == nil && highErr == nil && low < high && high-low < 256
}

// allowName lets a name pass, and also its parts, because the daemons shorten names.
func (f *wordFilter) allowName(name string) {
	if !isHarmlessValue(name) {
		return
	}
	for _, term := range splitTerms(name) {
		f.allowed[term] = true
		for _, run := range splitRuns(term) {
			if !numberPattern.MatchString(run) {
				f.allowed[run] = true
			}
		}
	}
}

// denySecret hides what would pass of a secret. A secret that is a single known word is not
// hidden, because the gaps in ordinary messages would give it away.
func (f *wordFilter) denySecret(secret string) {
	for _, term := range splitTerms(secret) {
		rest := harmlessFormPattern.ReplaceAllString(term, " ")
		runs := splitRuns(rest)
		isCompound := len(runs) > 1 || len(runs) == 1 && rest == term && runs[0] != term
		if isCompound && len(term) >= minSecretLen && !isAddress(term) {
			f.denied[term] = true
		}
		for _, run := range runs {
			if len(run) >= minSecretLen && numberPattern.MatchString(run) {
				f.denied[run] = true
			}
		}
	}
	words := strings.Fields(secret)
	for _, word := range words {
		for _, joint := range listJoints(word) {
			f.denied[joint] = true
		}
	}
	for i := 1; i < len(words); i++ {
		if pair := joinPair(words[i-1], words[i]); pair != "" {
			f.denied[pair] = true
		}
	}
}

// listJoints returns the runs on both sides of each place at which two terms of a word meet, such
// as "root @ 123". A password may consist of terms that are harmless alone.
func listJoints(word string) (joints []string) {
	terms := splitTerms(word)
	for i := 1; i < len(terms); i++ {
		if pair := joinPair(terms[i-1], terms[i]); pair != "" {
			joints = append(joints, strings.Replace(pair, " ", " @ ", 1))
		}
	}
	return joints
}

// joinPair returns the runs on both sides of the blank between two words, or "" if one has none.
func joinPair(first, second string) string {
	before, after := splitRuns(strings.ToLower(first)), splitRuns(strings.ToLower(second))
	if len(before) == 0 || len(after) == 0 {
		return ""
	}
	return before[len(before)-1] + " " + after[0]
}

func (f *wordFilter) isHarmlessTerm(term string) bool {
	if f.allowed[term] || isAddress(term) {
		return true
	}
	if f.denied[term] {
		return false
	}
	if address, zone, has := strings.Cut(term, "%"); has && isAddress(address) {
		term = zone
	}
	if isPortRange(term) && !f.denied[term[:strings.IndexByte(term, '-')]] {
		return true
	}
	digits := 0
	for _, run := range splitRuns(harmlessFormPattern.ReplaceAllString(term, " ")) {
		if number := numberPattern.FindStringSubmatch(run); number != nil && !f.denied[run] {
			digits += len(number[1])
		} else if !f.allowed[run] {
			return false
		}
	}
	return digits <= maxDigits
}

func (f *wordFilter) isHarmlessWord(word string) bool {
	return !slices.ContainsFunc(splitTerms(word), func(term string) bool { return !f.isHarmlessTerm(term) }) &&
		!slices.ContainsFunc(listJoints(word), func(joint string) bool { return f.denied[joint] })
}

// filterKey returns the key of a configuration, or hidden.
func (f *wordFilter) filterKey(key string) string {
	if !isHarmlessValue(key) || !f.isHarmlessWord(key) {
		return hidden
	}
	return key
}

// filterText returns text with hidden in place of each run of words that are not harmless.
func (f *wordFilter) filterText(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if len(line) > maxTextSize {
			// A word that is cut in two might pass.
			line = line[:strings.LastIndexByte(line[:maxTextSize], ' ')+1] + "..." + line[len(strings.TrimSuffix(line, "\n")):]
		}
		b.WriteString(f.filterLine(line))
	}
	return b.String()
}

func (f *wordFilter) filterLine(line string) string {
	var b strings.Builder
	places := wordPattern.FindAllStringIndex(line, -1)
	end := 0
	isHiding := false
	wordAt := func(i int) string { return line[places[i][0]:places[i][1]] }
	endsDeniedPair := func(i int) bool { return i > 0 && i < len(places) && f.denied[joinPair(wordAt(i-1), wordAt(i))] }
	for i, place := range places {
		gap := line[end:place[0]]
		word := wordAt(i)
		wasHiding := isHiding
		end, isHiding = place[1], !f.isHarmlessWord(word) || endsDeniedPair(i) || endsDeniedPair(i+1)
		switch key := attributePattern.FindString(word); {
		case !isHiding:
			b.WriteString(gap + word)
		case key != "" && f.isHarmlessWord(key):
			b.WriteString(gap + key + hidden)
		case !wasHiding:
			b.WriteString(gap + hidden)
		}
	}
	return b.String() + line[end:]
}

// allowNamesInJSON lets the values of harmlessJSONKeys pass, and the keys' fingerprints.
func (f *wordFilter) allowNamesInJSON(v any) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			f.allowNamesInJSON(element)
		}
	case map[string]any:
		for key, value := range v {
			if name, is := value.(string); is && slices.Contains(harmlessJSONKeys, key) {
				f.allowName(name)
			}
			if key == "keys" || key == "key" {
				for _, fingerprint := range fingerprintPattern.FindAllString(fmt.Sprint(value), -1) {
					f.allowName(fingerprint)
				}
			}
			f.allowNamesInJSON(value)
		}
	}
}

// filterJSON filters all strings of a decoded value, and its keys.
func (f *wordFilter) filterJSON(v any) any {
	switch v := v.(type) {
	case string:
		return f.filterText(v)
	case []any:
		filtered := make([]any, len(v))
		for i := range v {
			filtered[i] = f.filterJSON(v[i])
		}
		return filtered
	case map[string]any:
		filtered := map[string]any{}
		for key, value := range v {
			filtered[f.filterText(key)] = f.filterJSON(value)
		}
		return filtered
	}
	return v
}
