package lanmode

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/mode/drain"
	"saru/partition"
)

// A strandedWatch reports the clients whose packets went to a director until it had gone, and have not
// come here since. Only the director that now answers for their addresses can see that.
type strandedWatch struct {
	mode     *Mode
	stranded drain.Stranded
	failed   failedDirectorWatch
	// arrivals has the packets that would end the fault about watched, or is nil.
	arrivals *drain.Arrivals
	// otherArrivals has the packets of the other senders, until the first has come, or is nil.
	otherArrivals *drain.Arrivals
	watched       drain.Departure
	// wasRead is false until the sockets have had the time between two looks to get packets.
	wasRead bool
}

func (w *strandedWatch) run(ctx context.Context) error {
	defer w.endWatch()
	defer w.failed.end()
	m := w.mode
	for shown := (fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectStranded}); task.AwaitNextPeriod(ctx, time.Second); {
		snap, err := m.Engine.Snapshot(ctx)
		if err != nil {
			break // The call fails only when ctx has ended.
		}
		for _, d := range w.failed.look(ctx, m) {
			w.stranded.Add(d)
		}
		f := fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectStranded}
		if d, found := w.findStranded(ctx, w.stranded.Update(time.Now(), snap.Members[1:], m.Reports.ReportOf)); found {
			w.describe(&f, d)
		}
		if f != shown {
			shown = f
			m.Engine.SetFault(ctx, f)
			m.Reports.RequestRenewal()
		}
	}
	return nil
}

// findStranded returns one of the departures whose packets have not come here, with this director's addresses only.
func (w *strandedWatch) findStranded(ctx context.Context, gone []drain.Departure) (d drain.Departure, found bool) {
	m := w.mode
	for _, d := range gone {
		own := slices.DeleteFunc(slices.Clone(d.VIPs), func(a netip.Addr) bool { return !m.Settings.Load().IsVIP(a) || !m.IsOwnAddress(a) })
		switch {
		case len(own) == 0 || !m.Engine.AnswersForVIPs():
			// Another director sees the packets come, so this one would never learn that they have.
			if time.Since(d.At) > drain.RouterPatience {
				w.stranded.Forget(d.Director)
			}
		case d.IsExpired(time.Now()) || w.havePacketsCome(d, own):
			w.stranded.Forget(d.Director)
		default:
			if d.IsOnlyRouter() && w.haveOtherPacketsCome(ctx, d.Sender, own) {
				d.HasOtherSenders = true
				w.stranded.Add(d)
			}
			d.VIPs = own
			return d, w.wasRead && time.Since(d.At) >= drain.AlarmDelay
		}
	}
	w.endWatch()
	return d, false
}

// havePacketsCome also reports true if it cannot tell, since nothing would end the fault.
func (w *strandedWatch) havePacketsCome(d drain.Departure, vips []netip.Addr) bool {
	if w.arrivals == nil || w.watched.Director != d.Director || !w.watched.At.Equal(d.At) {
		w.endWatch()
		var err error
		w.arrivals, err = drain.OpenArrivalsFrom(w.mode.Settings.Start.Interface, partition.Hosts(vips...), d.Sender)
		w.watched = d
		w.wasRead = false
		return err != nil
	}
	w.wasRead = true
	arrivals, err := w.arrivals.Read()
	return err != nil || len(arrivals) > 0
}

// haveOtherPacketsCome has its own socket, so that the other senders cannot crowd out the watched one.
func (w *strandedWatch) haveOtherPacketsCome(ctx context.Context, sender [6]byte, vips []netip.Addr) bool {
	if w.otherArrivals == nil {
		// A director that has left still forwards until it exits. After a failure, the next look tries again.
		w.otherArrivals, _ = w.mode.openClientArrivals(ctx, partition.Hosts(vips...), append(w.failed.listMACs(), sender)...)
		return false
	}
	var others drain.Senders
	err := w.mode.readClientPackets(ctx, time.Now(), w.otherArrivals, &others)
	haveCome := !others.LastPacketAt().IsZero()
	if haveCome || err != nil {
		w.endWatchOfOthers()
	}
	return haveCome
}

func (w *strandedWatch) describe(f *fault.Fault, d drain.Departure) {
	vips := printable.JoinAbbreviated(printable.Strings(d.VIPs))
	f.FailsClients = true
	f.Impact = "some clients of " + vips + " get nothing"
	// In mode forward the master has all addresses, and a router has the same stale MAC for each.
	if d.IsOnlyRouter() && (w.mode.spread == nil || len(d.VIPs) == len(w.mode.Settings.VIPs())) {
		f.Impact = fault.ImpactOnAllClients
	}
	f.Message = fmt.Sprintf("%s still sends packets for %s to the MAC of %s", describeSender(&d.Misdirected), vips, d.Director)
	f.Remedy = remedyForStaleEntry
}

func (w *strandedWatch) endWatch() {
	_ = w.arrivals.Close() // Nothing was written, so nothing can be lost.
	w.arrivals = nil
	w.endWatchOfOthers()
}

func (w *strandedWatch) endWatchOfOthers() {
	_ = w.otherArrivals.Close() // Nothing was written, so nothing can be lost.
	w.otherArrivals = nil
}
