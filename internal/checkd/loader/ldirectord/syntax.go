package ldirectord

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"saru/internal/checkd/settings"
)

// These are the directives, by where they may stand.
var (
	globalDirectives = strings.Fields(`autoreload callback emailalertfrom execute fork logfile maintenancedir
		readdquiescent supervised`)
	virtualDirectives = strings.Fields(`checkcommand checkport checktype comment database httpmethod load login
		monitorfile netmask ops passwd persistent protocol real real6 receive request schedflags scheduler
		secret service servicename virtualhost`)
	globalOrVirtualDirectives = strings.Fields(`checkcount checkinterval checktimeout cleanstop emailalert emailalertfreq
		emailalertstatus failurecount fallback fallback6 fallbackcommand negotiatetimeout quiescent smtp`)
)

var (
	// Of these values ldirectord reads the first word, whatever surrounds it.
	oneWordDirectives = strings.Fields("checktype httpmethod protocol scheduler service")
	// These values are taken whole, so a wrong quote would become part of them.
	textDirectives = strings.Fields("callback checkcommand database fallbackcommand load logfile login passwd receive request secret")
)

// A directive is a line "name = value". The zero value stands for a missing one.
type directive struct {
	at          settings.FileLine
	name, value string
}

// A section has the last directive of each name.
type section map[string]directive

// A virtualSection is the section of a virtual service.
type virtualSection struct {
	virtualDirective     directive
	directives           section
	realServerDirectives []directive
}

var directiveNamePattern = regexp.MustCompile(`^\w+$`)

// splitIntoSections sorts the directives into sections. Indentation matters only for the
// directives that may stand anywhere.
func (r *reader) splitIntoSections(name string, text []byte) {
	var open *virtualSection
	for at, line := range settings.Lines(name, text) {
		trimmed := strings.TrimLeftFunc(line, settings.IsBlank)
		d, ok := r.parseDirective(at, trimmed)
		switch indented := trimmed != line; {
		case !ok:
		case d.name == "virtual" || d.name == "virtual6":
			if !r.CountSection(at) {
				r.virtuals = nil
				return
			}
			open = &virtualSection{virtualDirective: d, directives: section{}}
			r.virtuals = append(r.virtuals, open)
		case slices.Contains(globalDirectives, d.name), slices.Contains(globalOrVirtualDirectives, d.name) && (open == nil || !indented):
			r.globalDirectives[d.name] = d
			if !indented {
				open = nil
			}
		case d.name == "timeout" || d.name == "connecttimeout":
			r.Errorf(at, "%s is obsolete; write checktimeout or negotiatetimeout", d.name)
		case !slices.Contains(virtualDirectives, d.name) && !slices.Contains(globalOrVirtualDirectives, d.name):
			r.Errorf(at, "unknown directive %q", d.name)
		case open == nil || !indented:
			r.Errorf(at, "%s belongs to a virtual service; indent it, and all lines between it and virtual=", d.name)
		case d.name == "real" || d.name == "real6":
			open.realServerDirectives = append(open.realServerDirectives, d)
		default:
			open.directives[d.name] = d
		}
	}
}

func (r *reader) parseDirective(at settings.FileLine, line string) (directive, bool) {
	line = strings.TrimFunc(cutComment(line), settings.IsBlank)
	name, value, hasValue := strings.Cut(r.ToUTF8(at, line), "=")
	d := directive{at, strings.ToLower(strings.TrimFunc(name, settings.IsBlank)), strings.TrimFunc(value, settings.IsBlank)}
	switch {
	case line == "":
		return d, false
	case line == "supervised":
		d.value = "yes"
	case !hasValue || !directiveNamePattern.MatchString(d.name):
		r.Errorf(at, `this line is not a directive; write name=value, or begin a comment with "#"`)
		return d, false
	}
	if slices.Contains(oneWordDirectives, d.name) {
		d.value = r.firstWord(d)
	} else {
		d.value = r.unquote(d)
	}
	switch {
	case d.value != "" || d.name == "comment" || d.name == "servicename" || d.name == "virtualhost":
	case strings.HasPrefix(d.name, "virtual") || strings.HasPrefix(d.name, "real"):
		r.Errorf(at, "%s has no value", d.name)
		return d, false
	default:
		r.Remarkf(at, "%s has no value and is ignored", d.name)
		return d, false
	}
	if why := ignoredDirectives[d.name]; why != "" {
		r.Remarkf(at, "%s is not taken: %s", d.name, why)
	}
	return d, true
}

var wordPattern = regexp.MustCompile(`\w[\w-]*`)

func (r *reader) firstWord(d directive) string {
	word := wordPattern.FindString(d.value)
	if word != "" && word != strings.Trim(d.value, `"`) {
		r.Remarkf(d.at, "%s is read as %s", d.name, word)
	}
	return word
}

const quoteChars = `"“”„`

// cutComment cuts a line at the first "#" that is not between two quotes.
func cutComment(line string) string {
	quoted, last := false, strings.LastIndexAny(line, quoteChars)
	for i, c := range line {
		if strings.ContainsRune(quoteChars, c) {
			quoted = !quoted
		} else if c == '#' && (!quoted || i > last) {
			return line[:i]
		}
	}
	return line
}

// unquote returns the text from the first quote to the last. Nothing in it is escaped.
func (r *reader) unquote(d directive) string {
	first, size := utf8.DecodeRuneInString(d.value)
	switch {
	case !strings.ContainsRune("'‘’", first) || d.name == "comment" || d.name == "servicename":
	case slices.Contains(textDirectives, d.name) && !strings.HasSuffix(d.name, "command"):
		r.Errorf(d.at, `%s: use double quotes`, d.name)
	default:
		r.Remarkf(d.at, "%s has single quotes; read as double ones", d.name)
		return strings.Trim(d.value, "'‘’")
	}
	if !strings.ContainsRune(quoteChars, first) || d.name == "emailalertfrom" && strings.HasSuffix(d.value, ">") {
		return d.value
	}
	rest := d.value[size:]
	end := strings.LastIndexAny(rest, quoteChars)
	if end < 0 && !slices.Contains(textDirectives, d.name) {
		r.Remarkf(d.at, "%s lacks its closing quote; read to the end of the line", d.name)
		return rest
	}
	if end < 0 {
		r.Errorf(d.at, "%s lacks its closing quote", d.name)
		return d.value
	}
	if first != '"' || rest[end] != '"' {
		r.Remarkf(d.at, "%s has a typographic quote; read as a plain one", d.name)
	}
	if utf8.RuneCountInString(rest[end:]) > 1 {
		r.Remarkf(d.at, "%s: the text after the closing quote is ignored", d.name)
	}
	return rest[:end]
}

var (
	leadingDigits = regexp.MustCompile(`^\d+`)
	digitsPattern = regexp.MustCompile(`\d+`)
)

// readNumber returns the value of d, or 0 if d is missing. As in ldirectord, text may surround
// the digits.
func (r *reader) readNumber(d directive, least, most int) int {
	if d.value == "" {
		return 0
	}
	text := digitsPattern.FindString(d.value)
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		r.Errorf(d.at, "%s=%s: use a number from %d to %d", d.name, d.value, least, most)
		return 0
	}
	if text != d.value {
		r.Remarkf(d.at, "%s=%s is read as %d", d.name, d.value, n)
	}
	return n
}

func (r *reader) readSeconds(d directive, least int) time.Duration {
	return time.Duration(r.readNumber(d, least, math.MaxInt32)) * time.Second
}

// readChoice returns the value of d in lower case, or "" if d is missing or wrong.
func (r *reader) readChoice(d directive, known ...string) string {
	value := strings.ToLower(d.value)
	if value != "" && !slices.Contains(known, value) {
		r.Errorf(d.at, "%s=%s: use one of %s", d.name, d.value, strings.Join(known, ", "))
		return ""
	}
	return value
}

func (r *reader) isYes(d directive) bool { return r.readChoice(d, "yes", "no") == "yes" }

// splitList splits a value at commas.
func splitList(value string) (all []string) {
	for item := range strings.SplitSeq(value, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			all = append(all, item)
		}
	}
	return all
}
