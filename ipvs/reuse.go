package ipvs

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// sysctlReuse decides what a SYN does to an entry in CLOSE or TIME_WAIT. With 0 it
// revives the entry. Otherwise IPVS chooses a real server again
// (is_new_conn_expected in net/netfilter/ipvs/ip_vs_core.c).
const sysctlReuse = "conn_reuse_mode"

// pinDuration is how long the effect of PinServers lasts.
const pinDuration = time.Second

// PinServers makes a client that reuses a port keep the real server of the port's last
// connection, for the next second. The sync threads report a new choice only after
// the handshake, and until then another director would use the old one.
//
// It is temporary because such a client also stays with a server of weight 0. It needs
// a running Tap.
func (t *Tap) PinServers(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case t.pinRequests <- done:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// servePins serves PinServers until ctx ends. Meanwhile no other goroutine uses t.saved.
func (t *Tap) servePins(ctx context.Context) {
	// The timer fires at once, because an earlier Tap may have crashed during a pin.
	end := time.NewTimer(0)
	defer end.Stop()
	for stopped := false; !stopped; {
		select {
		case done := <-t.pinRequests:
			done <- t.pin()
			end.Reset(pinDuration)
			continue
		case <-end.C:
		case <-ctx.Done():
			stopped = true // Every way out of the loop restores the sysctl first.
		}
		if err := t.unpin(); err != nil {
			t.log.Warn("cannot restore a sysctl", "name", sysctlPrefix+sysctlReuse, "err", err)
			end.Reset(pinDuration)
		}
	}
}

// pin saves the operator's value before it writes 0.
func (t *Tap) pin() error {
	pinned := sysctlValue{sysctlReuse, "0"}
	if err := t.saved.addCurrentValues([]sysctlValue{pinned}); err != nil {
		return err
	}
	if err := t.saved.store(t.cfg.StateFile); err != nil {
		return err
	}
	if err := pinned.apply(); err != nil {
		return fmt.Errorf("set sysctl: %w", err)
	}
	return nil
}

// unpin restores the operator's value and forgets it: the operator may change it later.
func (t *Tap) unpin() error {
	i := slices.IndexFunc(t.saved.Sysctls, func(s sysctlValue) bool { return s.Name == sysctlReuse })
	if i < 0 {
		return nil
	}
	if err := t.saved.Sysctls[i].apply(); err != nil {
		return err
	}
	t.saved.Sysctls = slices.Delete(t.saved.Sysctls, i, i+1)
	return t.saved.store(t.cfg.StateFile)
}
