package lanmode

import (
	"context"
	"time"

	"saru/internal/saru/mode/drain"
)

// A failedDirectorWatch looks for packets that still go to the director that has last fallen silent. A
// director that fails reports nothing, so only flooded frames can show a router that does not follow.
type failedDirectorWatch struct {
	// macByDirector has the directors that were heard at the last look.
	macByDirector map[string][6]byte
	// arrivals is open for a while after director has gone, and is otherwise nil.
	arrivals *drain.Arrivals
	director string
	goneAt   time.Time
	senders  drain.Senders
}

// look returns a departure once, when packets have kept going to its director.
func (w *failedDirectorWatch) look(ctx context.Context, m *Mode) (d drain.Departure, found bool) {
	heard, err := m.Engine.MACsByDirector(ctx)
	if err != nil {
		return d, false // The call fails only when ctx has ended.
	}
	now := time.Now()
	for name, mac := range w.macByDirector {
		if _, isHeard := heard[name]; !isHeard && m.Engine.AnswersForVIPs() {
			w.end()
			w.director = name
			w.goneAt = now
			// Without the socket, the verdict only says that the director is missing.
			w.arrivals, _ = drain.OpenArrivalsFor(m.Settings.Start.Interface, m.Settings.VIPs(), mac)
		}
	}
	w.macByDirector = heard
	if w.arrivals == nil {
		return d, false
	}
	_, isBack := heard[w.director]
	switch err := m.readClientPackets(ctx, now, w.arrivals, &w.senders); {
	case err != nil, isBack, now.Sub(w.goneAt) > drain.RouterPatience:
		w.end()
	case w.senders.IsLasting(now):
		defer w.end()
		return drain.Departure{Director: w.director, Misdirected: *w.senders.Describe(), At: w.goneAt}, true
	}
	return d, false
}

func (w *failedDirectorWatch) end() {
	_ = w.arrivals.Close() // Nothing was written, so nothing can be lost.
	w.arrivals = nil
	w.senders = drain.Senders{}
}
