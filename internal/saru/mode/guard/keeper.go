package guard

import (
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// IsNeeded reports whether a connection that this director does not know may yet arrive. With
// target = "local" nothing mirrors connections, so a held reset would only make the client wait.
func IsNeeded(s *settings.Share) bool { return s.HasNoFilter() && s.UsesIPVS }

// A Keeper fits a share's Guard to its addresses and services. A nil Keeper does nothing.
type Keeper struct {
	log      *slog.Logger
	settings *settings.Live
	guard    *Guard
	// mu is held during FollowServices.
	mu        sync.Mutex
	resetHook services.ResetHookChooser
}

// OpenKeeper installs the guard. It returns nil unless the guard IsNeeded.
func OpenKeeper(log *slog.Logger, live *settings.Live) (*Keeper, error) {
	s := live.Start
	if !IsNeeded(s) {
		return nil, nil
	}
	g, err := Open(s.TableName(), s.VIPs)
	if err != nil {
		return nil, err
	}
	return &Keeper{log: log, settings: live, guard: g}, nil
}

// Close removes the guard.
func (k *Keeper) Close() error {
	if k == nil {
		return nil
	}
	return k.guard.Close(false)
}

// KernelObjects lists the guard.
func (k *Keeper) KernelObjects() []repair.Object {
	if k == nil {
		return nil
	}
	return []repair.Object{{Object: k.guard, HarmWhileBroken: fault.HarmLasting, FaultsOnlyIfRepairRefused: true}}
}

// SetVIPs makes the guard cover vips.
func (k *Keeper) SetVIPs(vips []netip.Prefix) error {
	if k == nil {
		return nil
	}
	return k.guard.SetVIPs(vips)
}

// FollowServices acts on a reading of IPVS. It tells the guard the UDP services that have a real server,
// and takes it out of the forwarded packets' way if the services allow that.
func (k *Keeper) FollowServices(all []services.RoutedService) {
	k.mu.Lock()
	defer k.mu.Unlock()
	vips := k.settings.VIPs()
	var served []netip.AddrPort
	var plain []ipvs.Service
	for _, v := range all {
		plain = append(plain, v.Service)
		// A firewall mark may stand for UDP too, and its port is AllPorts.
		if v.HasUsableServer && (v.Protocol == unix.IPPROTO_UDP || v.FWMark != 0) && services.IsServiceOfVIPs(vips, v.Service) {
			served = append(served, v.Addr)
		}
	}
	if err := k.guard.SetUDPServices(time.Now(), served); err != nil {
		k.log.Warn("cannot guard the UDP services", "err", err)
	}
	if isAtInput, isKnown := k.resetHook.Choose(time.Now(), vips, plain); isKnown {
		if err := k.guard.SetHook(isAtInput); err != nil {
			k.log.Warn("cannot move the guard against resets", "err", err)
		}
	}
}

// Status returns the guard's counters.
func (k *Keeper) Status() *api.GuardStatus {
	if k == nil {
		return nil
	}
	c := k.guard.Counts()
	return &api.GuardStatus{Held: c.Held, Sent: c.Sent, Overflowed: c.Overflowed}
}
