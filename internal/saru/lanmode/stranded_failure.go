package lanmode

import (
	"context"
	"maps"
	"slices"
	"time"

	"saru/internal/saru/mode/drain"
	"saru/membership"
)

// A failedDirectorWatch looks for packets that still go to the directors that have lately fallen silent. A
// director that fails reports nothing, so only flooded frames can show a router that does not follow.
type failedDirectorWatch struct {
	// macByDirector has the directors that were heard at the last look.
	macByDirector map[string][6]byte
	silentByName  map[string]*silentDirector
}

type silentDirector struct {
	mac    [6]byte
	goneAt time.Time
	// arrivals is nil until this director answers for the virtual IPs, which may be some looks after goneAt.
	arrivals *drain.Arrivals
	senders  drain.Senders
}

// look returns a departure once, when packets have kept going to its director.
func (w *failedDirectorWatch) look(ctx context.Context, m *Mode) (found []drain.Departure) {
	heard, err := m.Engine.MACsByDirector(ctx)
	if err != nil {
		return nil // The call fails only when ctx has ended.
	}
	now := time.Now()
	w.noteHeard(now, heard)
	if !m.Engine.AnswersForVIPs() {
		return nil
	}
	for name, s := range w.silentByName {
		switch {
		case s.arrivals == nil:
			// Without the socket, the verdict only says that the director is missing.
			s.arrivals, _ = drain.OpenArrivalsFor(m.Settings.Start.Interface, m.Settings.VIPs(), s.mac)
		case m.readClientPackets(ctx, now, s.arrivals, &s.senders) != nil:
			w.forget(name)
		case s.senders.IsLasting(now):
			found = append(found, drain.Departure{Director: name, Misdirected: *s.senders.Describe(), At: s.goneAt})
			w.forget(name)
		}
	}
	return found
}

// noteHeard remembers each director that is no longer heard, until it is back or the routers' time is up.
func (w *failedDirectorWatch) noteHeard(now time.Time, heard map[string][6]byte) {
	for name, s := range w.silentByName {
		if _, isBack := heard[name]; isBack || now.Sub(s.goneAt) > drain.RouterPatience {
			w.forget(name)
		}
	}
	if w.silentByName == nil {
		w.silentByName = map[string]*silentDirector{}
	}
	for name, mac := range w.macByDirector {
		if _, isHeard := heard[name]; !isHeard && len(w.silentByName) < membership.MaxNodes {
			w.silentByName[name] = &silentDirector{mac: mac, goneAt: now}
		}
	}
	w.macByDirector = heard
}

// listMACs returns the MACs of the directors that are heard, or lately were.
func (w *failedDirectorWatch) listMACs() [][6]byte {
	macs := slices.Collect(maps.Values(w.macByDirector))
	for _, s := range w.silentByName {
		macs = append(macs, s.mac)
	}
	return macs
}

func (w *failedDirectorWatch) forget(name string) {
	_ = w.silentByName[name].arrivals.Close() // Nothing was written, so nothing can be lost.
	delete(w.silentByName, name)
}

func (w *failedDirectorWatch) end() {
	for name := range w.silentByName {
		w.forget(name)
	}
}
