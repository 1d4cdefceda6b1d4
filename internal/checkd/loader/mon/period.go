package mon

import (
	"path"
	"regexp"
	"strings"
	"time"

	"saru/internal/checkd/settings"
	"saru/internal/config"
)

// A period is the outcome of a block "period".
type period struct {
	calls    []line // of lvs.alert, with its arguments as the text
	alerts   []settings.Alert
	failures int // in a row before the first alert
}

var (
	always = regexp.MustCompile(`(?i)^(\w+\s*:)?\s*(wd\s*\{\s*(sun-sat|mon-sun|1-7)\s*\})?$`)
	events = map[string]string{"alert": settings.OnDown, "upalert": settings.OnUp, "startupalert": settings.OnStart}
)

func (r *reader) period(b *block, interval time.Duration) period {
	if !always.MatchString(b.text) {
		r.Remarkf(b.at, "period %s is not taken: its alerts apply at all times", b.text)
	}
	p := period{failures: 1}
	every, limit := interval, uint16(0) // without alertevery, mon alerts at each failure
	for _, l := range b.lines {
		switch l.keyword {
		case "alertevery":
			every = r.duration(l)
		case "numalerts":
			limit = r.count(l)
		case "alertafter":
			p.failures = r.failures(l, interval)
		case "alert", "upalert", "startupalert":
			r.alert(l, &p)
		default:
			r.skip(l)
		}
	}
	for i := range p.alerts {
		if a := &p.alerts[i]; a.On[0] == settings.OnDown {
			a.Every, a.Limit = config.Duration(every), limit
			if len(p.calls) == 0 { // otherwise the check counts the failures
				a.After = config.Duration(time.Duration(p.failures-1) * interval)
			}
		}
	}
	return p
}

// failures reads "alertafter N", "alertafter TIME" or "alertafter N TIME".
func (r *reader) failures(l line, interval time.Duration) int {
	word, window := firstWord(l.text)
	if strings.Trim(word, "0123456789") != "" {
		return 1 + int((r.duration(l)+interval-1)/max(interval, time.Millisecond))
	}
	if window != "" {
		r.Remarkf(l.at, "alertafter %s is read as %s failures in a row", l.text, word)
	}
	return max(int(r.count(line{l.at, l.keyword, word})), 1)
}

func (r *reader) alert(l line, p *period) {
	if word, rest := firstWord(l.text); strings.HasPrefix(word, "exit=") {
		r.Remarkf(l.at, "%s is not taken: the alert applies to every failure", word)
		l.text = rest
	}
	if program, args := firstWord(l.text); path.Base(program) == "lvs.alert" {
		p.calls = append(p.calls, line{l.at, l.keyword, args})
		return
	}
	p.alerts = append(p.alerts, settings.Alert{
		Origin: settings.Origin{Start: l.at}, Run: r.command("alertdir", l.text), On: []string{events[l.keyword]},
	})
}
