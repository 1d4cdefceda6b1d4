package lanwatch

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"saru/internal/eventlog"
	"saru/internal/gossip"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/membership"
)

// A Engine is a Watcher's view of the cluster. *engine.Engine is one.
type Engine interface {
	Snapshot(ctx context.Context) (membership.Snapshot, error)
	Unflooded(ctx context.Context) (bool, error)
	SetFault(ctx context.Context, f fault.Fault)
	AddressConflict()
	DirectorAt(mac net.HardwareAddr, f func(name string, found bool))
}

// A Watcher runs the detectors for one share.
type Watcher struct {
	Log    *slog.Logger
	Events *eventlog.Log
	Engine Engine
	Gossip *gossip.Node
	Single bool // the owner answers for the virtual addresses, not the master

	Claims Claims
}

// Claimed reports to the protocol that another host claims a virtual address, and logs
// it once.
func (w *Watcher) Claimed(addr netip.Addr, mac net.HardwareAddr) {
	w.Engine.AddressConflict()
	if !w.Claims.add(addr, mac, time.Now()) {
		return
	}
	w.Log.Warn("somebody else answers for a virtual address", "address", addr, "mac", mac)
	s := api.AddressConflict{Addr: addr.String(), MAC: mac.String()}
	w.Engine.DirectorAt(mac, func(name string, _ bool) {
		s.Director = name
		w.Claims.identify(s.MAC, s.Director)
		w.Events.Note(eventlog.Stranger, "%s", s.Text())
	})
}

// ClaimedUnlessDirector is Claimed for the modes in which a director rightly answers with
// its own MAC.
func (w *Watcher) ClaimedUnlessDirector(addr netip.Addr, mac net.HardwareAddr) {
	w.Engine.DirectorAt(mac, func(_ string, found bool) {
		for _, p := range w.Gossip.Members() {
			found = found || p.MAC == mac.String() || p.InsideMAC == mac.String()
		}
		if !found {
			w.Claimed(addr, mac)
		}
	})
}
