package syncd

import (
	"fmt"
	"io"

	"saru/internal/metrics"
)

// LegacyStatus counts the records exchanged with legacy directors.
type LegacyStatus struct {
	Interface string `json:"interface"`
	SyncID    uint8  `json:"syncid"`
	Down      string `json:"down,omitempty"` // why the link is down, if it is
	Heard     uint64 `json:"heard"`          // from legacy directors
	Taken     uint64 `json:"taken"`          // of those, the ones that changed the mirror
	Told      uint64 `json:"told"`           // sent to legacy directors
	Again     uint64 `json:"again"`          // of those, repetitions in case of loss
	Passes    uint64 `json:"passes"`         // complete repetitions of the table
	// Drops counts discards by reason.
	Drops map[string]uint64 `json:"drops,omitempty"`
}

// legacyDrops calls yield with each drop reason and its count. Reasons that begin
// with "datagram" count datagrams, the others records.
func (b *Bridge) legacyDrops(yield func(why string, n uint64)) {
	st := b.link.Stats()
	d := &st.Decoded
	for _, x := range [...]struct {
		why string
		n   uint64
	}{
		{"syncd", st.Syncd},
		{"known", b.same.Load()},
		{"older", b.old.Load()},
		{"unknown_service", b.stranger.Load()},
		{"served_here", b.served.Load()},
		{"unsound", b.strange.Load()},
		{"full", b.full.Load()},
		{"flood", st.Flood},
		{"unsayable", st.Untold},
		{"record", d.UnknownOption + d.Protocol + d.State + d.OnePacket + d.Template + d.PE},
		{"datagram_syncid", d.SyncID},
		{"datagram_malformed", d.Short + d.Size + d.Record + d.Version + d.Type + d.Option},
		{"datagram_send", st.Failed},
	} {
		yield(x.why, x.n)
	}
}

// Status returns the present status.
func (b *Bridge) Status() *LegacyStatus {
	st := b.link.Stats()
	out := &LegacyStatus{
		Interface: b.Interface, SyncID: b.SyncID, Down: st.Down, Heard: st.Heard, Taken: b.taken.Load(), Told: st.Told,
		Again: b.refreshed.Load(), Passes: b.passes.Load(), Drops: map[string]uint64{},
	}
	b.legacyDrops(func(why string, n uint64) {
		if n > 0 {
			out.Drops[why] = n
		}
	})
	return out
}

func (l *LegacyStatus) print(w io.Writer) {
	if l == nil {
		return
	}
	fmt.Fprintf(w, "  legacy       on %s, syncid %d: %d records received, %d of them new; %d sent, %d of them repeated\n",
		l.Interface, l.SyncID, l.Heard, l.Taken, l.Told, l.Again)
	if l.Down != "" {
		fmt.Fprintf(w, "  LEGACY SYNC IS CUT: %s\n", l.Down)
	}
	if s := listCounts(l.Drops); s != "" {
		fmt.Fprintf(w, "               not taken: %s\n", s)
	}
}

func (b *Bridge) scrape(s *metrics.Sink) {
	if b == nil {
		return
	}
	b.Status().scrape(s)
	b.legacyDrops(func(why string, n uint64) {
		s.Counter("legacy_drops_total", "Legacy records and datagrams dropped, by reason.", n, "reason", why)
	})
}

// scrape exports l as Prometheus metrics, except for Drops.
func (l *LegacyStatus) scrape(s *metrics.Sink) {
	s.Flag("legacy_up", "1 if the interface to legacy directors works.", l.Down == "")
	s.Counter("legacy_heard_total", "Records received from legacy directors.", l.Heard)
	s.Counter("legacy_taken_total", "Records from legacy directors that changed the mirror.", l.Taken)
	s.Counter("legacy_told_total", "Records sent to legacy directors.", l.Told)
	s.Counter("legacy_again_total", "Records sent to legacy directors as repetitions.", l.Again)
	s.Counter("legacy_passes_total", "Times that all connections were sent to legacy directors.", l.Passes)
}
