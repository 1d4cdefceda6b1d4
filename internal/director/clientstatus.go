package director

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/metrics"
	"saru/internal/probe"
)

// ClientsStatus says whether clients are answered through a director, as its peers' probes
// find.
type ClientsStatus struct {
	View   string    `json:"view"`             // "answered", "reached", "not answered", "refused", ...
	Since  time.Time `json:"since"`            // when that was found first
	By     []string  `json:"by"`               // the directors that find so
	Fails  bool      `json:"fails"`            // clients get nothing through it, and something through others
	Faults uint64    `json:"faults"`           // how often Fails became true while it was heard
	Way    string    `json:"way,omitempty"`    // of the probes that fail: "IPv6 through the router"
	Causes []string  `json:"causes,omitempty"` // that may explain it
}

// viewReached is what can be said where no service can be tried.
const viewReached = "reached"

// A ruling is a finding about one director on one way.
type ruling struct {
	probe.Finding
	way *clientWay
	out bool // the director has given its share away for a fault
}

// worse returns the one of two rulings that the operator has to know.
func worse(a, b ruling) ruling {
	if a.way != nil && (a.Fault || !b.Fault && a.View >= b.View) {
		return a
	}
	return b
}

// after returns the status that follows s by a ruling.
func (s ClientsStatus) after(v ruling, now time.Time) ClientsStatus {
	if s.Fails && !v.Fault && v.out {
		return s // without buckets it cannot be probed, and a trial may still fail
	}
	is := ClientsStatus{View: v.View.String(), Since: s.Since, By: append([]string{}, v.By...), Fails: v.Fault, Faults: s.Faults}
	switch {
	case v.way.field.Served:
	case v.View == probe.Serves:
		is.View = viewReached
	case v.View == probe.Silent && !v.Fault: // all may have a firewall that lets only clients in
		is.View = probe.Unclear.String()
	}
	if v.View.Fails() {
		is.Way = v.way.probes()
	}
	if is.View != s.View {
		is.Since = now
	}
	if is.Fails && !s.Fails {
		is.Faults++
	}
	return is
}

// note keeps the status of each director, and logs what is new. It reports whether any
// probes fail.
func (c *clients) note(rulings map[string]ruling, bulletins map[string]bulletin) (failing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.found, func(name string, _ ClientsStatus) bool { return c.held[name] == nil })
	maps.DeleteFunc(c.told, func(name string, _ bool) bool { return c.held[name] == nil })
	for name, v := range rulings {
		is := c.found[name].after(v, time.Now().Round(0))
		if is.Way != "" {
			is.Causes, failing = causesOf(name, bulletins), true
		}
		c.found[name] = is
		switch {
		case (is.Fails || is.dead() && v.Alike) && !c.told[name]:
			c.told[name] = true
			c.log.Warn("clients get nothing through a director", "director", name, "connections", is.View, "from", is.By, "way", is.Way, "answered_through", orNone(v.Beside))
			c.d.engine.events.add(Event{Kind: eventClients, Node: name, Why: is.View, Text: "clients get nothing through " + name + ": " + is.failure()})
		case v.View == probe.Serves && !is.Fails && c.told[name]:
			delete(c.told, name)
			c.log.Info("clients are answered through a director again", "director", name)
			c.d.engine.events.add(Event{Kind: eventClients, Node: name, Text: fmt.Sprintf("clients are answered through %s again", name)})
		}
	}
	return failing
}

// dead reports whether clients get nothing through the director, whoever is at fault.
func (s *ClientsStatus) dead() bool {
	return slices.Contains([]string{probe.Unserved.String(), probe.Refuses.String(), probe.Silent.String()}, s.View)
}

// failure says which probes fail, as seen from where, and why they may.
func (s *ClientsStatus) failure() string {
	text := fmt.Sprintf("connections from %s are %s there", strings.Join(s.By, " and "), s.View)
	if s.Way != "" {
		text += " (" + s.Way + ")"
	}
	if s.Fails {
		text += ", and answered through others"
	}
	if len(s.Causes) > 0 {
		text += "; possible cause: " + strings.Join(s.Causes, "; or ")
	}
	return text
}

// allShares returns all shares, also of a status that lists none.
func (st *Status) allShares() []OneShare {
	return append([]OneShare{st.one()}, st.Shares[min(1, len(st.Shares)):]...)
}

// failedProbes returns a line for each director and share whose probes fail.
func (st *Status) failedProbes() (lines []string) {
	for i, share := range st.allShares() {
		which := ""
		if i > 0 {
			which = fmt.Sprintf("share %d: ", share.Share.ID)
		}
		reached := slices.ContainsFunc(share.Members, func(m MemberStatus) bool { return m.Clients.View == viewReached })
		for _, m := range share.Members {
			switch c := &m.Clients; {
			case c.Fails || c.dead():
				lines = append(lines, fmt.Sprintf("%sclients get nothing through %s for %s: %s", which, m.Name, c.lasts(), c.failure()))
			case reached && c.View == probe.Unclear.String():
				lines = append(lines, fmt.Sprintf("%s%s has answered nothing for %s, not even at a closed port, and others do: does a firewall there keep clients out?", which, m.Name, c.lasts()))
			}
		}
	}
	return lines
}

// answered says whether clients are answered through all that serve, as far as others
// have tried.
func (st *Status) answered() string {
	var fail []string
	each := st.open() > 0
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			if (m.Clients.Fails || m.Clients.dead()) && !slices.Contains(fail, m.Name) {
				fail = append(fail, m.Name)
			}
			each = each && (m.Buckets == 0 || m.Clients.View == probe.Serves.String())
		}
	}
	switch {
	case len(fail) > 0:
		return "; clients get NOTHING through " + strings.Join(fail, " and ")
	case each:
		return "; clients are answered through each"
	}
	return ""
}

// scrapeClients adds the metrics of each director and share.
func (st *Status) scrapeClients(s *metrics.Sink) {
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			c, labels := &m.Clients, []string{"director", m.Name, "share", strconv.Itoa(share.Share.ID)}
			if c.View == "" {
				continue // a witness, or not heard
			}
			s.Flag("clients_fail", "1 if clients get nothing through a director, and something through others.", c.Fails, labels...)
			s.Counter("clients_faults_total", "Times that probes found a director at fault.", c.Faults, labels...)
			s.Gauge("clients_since_timestamp_seconds", "Since when probes through a director have had their present result.",
				float64(c.Since.Unix()), append(labels, "view", c.View, "from", strings.Join(c.By, ","))...)
		}
	}
}

// lasts says for how long that has been so.
func (s *ClientsStatus) lasts() string {
	return strings.TrimSuffix(ago(max(0, time.Since(s.Since))), " ago")
}

func (s *ClientsStatus) text() string {
	if len(s.By) == 0 {
		return "-" // nobody has tried
	}
	return s.View + " for " + s.lasts()
}
