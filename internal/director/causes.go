package director

import (
	"strings"
	"time"

	"saru/partition/nft"
)

// A cause is a known reason for probes to fail. Probes decide who serves; a cause only tells
// the operator where to look.
type cause struct {
	letter string // in a bulletin
	wide   bool   // it concerns all directors, whichever of them found it
	text   string
	found  func(d *daemon) bool
}

var causes = []cause{
	{"f", false, "its firewall drops packets by default ('saru check' there names the chain)", dropsByDefault},
	{"u", false, "the switch does not flood frames for the shared MAC to it", lanSays("flooding")},
	{"s", false, "it gets less of the flooded traffic than others (storm control)", lanSays("flood")},
	{"a", true, "requests for a virtual address get no answer (ARP inspection, MLD snooping)", lanSays("answers")},
	{"v", true, "a machine answers for a virtual address with its own MAC (a stale VIP)", func(d *daemon) bool {
		all, _ := d.strangers.now(time.Now())
		own, _ := d.lan.OnInterface() // the keeper reports the error
		return len(all)+len(own) > 0
	}},
}

func lanSays(watcher string) func(*daemon) bool {
	return func(d *daemon) bool { return d.lanState.troubled(watcher) }
}

func dropsByDefault(d *daemon) bool {
	all, err := nft.Policies(ownTables, d.settings.Inside != nil)
	return err == nil && len(all) > 0
}

// diagnose returns the letters of the causes that this director finds.
func (d *daemon) diagnose() (letters string) {
	for _, c := range causes {
		if c.found(d) {
			letters += c.letter
		}
	}
	return letters
}

// causesOf returns the causes that may explain failed probes of one director.
func causesOf(name string, all map[string]bulletin) (texts []string) {
	for _, c := range causes {
		for by, b := range all {
			if (c.wide || by == name) && strings.Contains(b.causes, c.letter) {
				texts = append(texts, c.text)
				break
			}
		}
	}
	return texts
}
