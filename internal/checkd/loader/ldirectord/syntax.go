package ldirectord

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"saru/internal/checkd/settings"
)

// The directives, by where they may stand.
var (
	globalOnly = strings.Fields(`autoreload callback emailalertfrom execute fork logfile maintenancedir
		readdquiescent supervised`)
	virtualOnly = strings.Fields(`checkcommand checkport checktype comment database httpmethod load login
		monitorfile netmask ops passwd persistent protocol real real6 receive request schedflags scheduler
		secret service servicename virtualhost`)
	anywhere = strings.Fields(`checkcount checkinterval checktimeout cleanstop emailalert emailalertfreq
		emailalertstatus failurecount fallback fallback6 fallbackcommand negotiatetimeout quiescent smtp`)
)

// A directive is a line "name = value". The zero value stands for a missing one.
type directive struct {
	at          settings.Place
	name, value string
}

// A section has the last directive of each name.
type section map[string]directive

// A virtual is the section of a virtual service.
type virtual struct {
	head  directive
	own   section
	reals []directive
}

var directiveName = regexp.MustCompile(`^\w+$`)

// scan sorts the directives into sections. Indentation matters only for the
// directives that may stand anywhere.
func (r *reader) scan(name string, text []byte) {
	var open *virtual
	for at, line := range settings.Lines(name, text) {
		trimmed := strings.TrimLeftFunc(line, settings.Blank)
		d, ok := r.directive(at, trimmed)
		switch indented := trimmed != line; {
		case !ok:
		case d.name == "virtual" || d.name == "virtual6":
			open = &virtual{head: d, own: section{}}
			r.virtuals = append(r.virtuals, open)
		case slices.Contains(globalOnly, d.name), slices.Contains(anywhere, d.name) && (open == nil || !indented):
			if r.global[d.name] = d; !indented {
				open = nil
			}
		case d.name == "timeout" || d.name == "connecttimeout":
			r.Errorf(at, "%s is obsolete; write checktimeout or negotiatetimeout", d.name)
		case !slices.Contains(virtualOnly, d.name) && !slices.Contains(anywhere, d.name):
			r.Errorf(at, "unknown directive %q", d.name)
		case open == nil || !indented:
			r.Errorf(at, "%s belongs to a virtual service; indent it, and all lines between it and virtual=", d.name)
		case d.name == "real" || d.name == "real6":
			open.reals = append(open.reals, d)
		default:
			open.own[d.name] = d
		}
	}
}

func (r *reader) directive(at settings.Place, line string) (directive, bool) {
	line = strings.TrimFunc(cutComment(line), settings.Blank)
	name, value, hasValue := strings.Cut(r.UTF8(at, line), "=")
	d := directive{at, strings.ToLower(strings.TrimFunc(name, settings.Blank)), strings.TrimFunc(value, settings.Blank)}
	switch {
	case line == "":
		return d, false
	case line == "supervised":
		d.value = "yes"
	case !hasValue || !directiveName.MatchString(d.name):
		r.Errorf(at, `this line is not a directive; write name=value, or begin a comment with "#"`)
		return d, false
	}
	if d.value = r.unquote(d); d.value == "" && d.name != "comment" && d.name != "servicename" && d.name != "virtualhost" {
		r.Errorf(at, "%s has no value", d.name)
		return d, false
	}
	if why := notTaken[d.name]; why != "" {
		r.Remarkf(at, "%s is not taken: %s", d.name, why)
	}
	return d, true
}

const quotes = `"“”„`

// cutComment cuts a line at the first "#" that is not between two quotes.
func cutComment(line string) string {
	quoted, last := false, strings.LastIndexAny(line, quotes)
	for i, c := range line {
		if strings.ContainsRune(quotes, c) {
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
	if strings.ContainsRune("'‘’", first) && d.name != "comment" && d.name != "servicename" {
		r.Errorf(d.at, `%s: use double quotes`, d.name)
	}
	if !strings.ContainsRune(quotes, first) || d.name == "emailalertfrom" && strings.HasSuffix(d.value, ">") {
		return d.value
	}
	rest := d.value[size:]
	end := strings.LastIndexAny(rest, quotes)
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
