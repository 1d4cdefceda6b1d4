package ipvs

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// sysctlConnReuseMode decides what a SYN does to an entry in CLOSE or TIME_WAIT. With 0 it
// revives the entry. Otherwise IPVS chooses a real server again
// (is_new_conn_expected in net/netfilter/ipvs/ip_vs_core.c).
const sysctlConnReuseMode = "conn_reuse_mode"

// pinDuration is how long PinServers keeps conn_reuse_mode at 0, so that a reused client port
// keeps its real server.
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
	case t.pinServersRequests <- done:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// servePinRequests sets conn_reuse_mode to 0 for each call of PinServers, and restores it
// after pinDuration. It runs until ctx ends. Meanwhile no other goroutine uses
// t.originalSettings.
func (t *Tap) servePinRequests(ctx context.Context) {
	// The timer fires at once, because an earlier Tap may have crashed while conn_reuse_mode
	// was 0.
	end := time.NewTimer(0)
	defer end.Stop()
	for stopped := false; !stopped; {
		select {
		case done := <-t.pinServersRequests:
			done <- t.disableConnReuseMode()
			end.Reset(pinDuration)
			continue
		case <-end.C:
		case <-ctx.Done():
			stopped = true // Every way out of the loop restores the sysctl first.
		}
		if err := t.restoreConnReuseMode(); err != nil {
			t.log.Warn("cannot restore a sysctl", "name", sysctlPrefix+sysctlConnReuseMode, "err", err)
			end.Reset(pinDuration)
		}
	}
}

// disableConnReuseMode sets conn_reuse_mode to 0. It first saves the operator's value in the
// state file.
func (t *Tap) disableConnReuseMode() error {
	pinned := sysctlValue{sysctlConnReuseMode, "0"}
	if err := t.originalSettings.addCurrentValues([]sysctlValue{pinned}); err != nil {
		return err
	}
	if err := t.originalSettings.store(t.cfg.StateFile); err != nil {
		return err
	}
	if err := pinned.apply(); err != nil {
		return fmt.Errorf("set sysctl: %w", err)
	}
	return nil
}

// restoreConnReuseMode writes the operator's value of conn_reuse_mode back. It also removes
// the value from the state file, because the operator may change it later.
func (t *Tap) restoreConnReuseMode() error {
	i := slices.IndexFunc(t.originalSettings.Sysctls, func(s sysctlValue) bool { return s.Name == sysctlConnReuseMode })
	if i < 0 {
		return nil
	}
	if err := t.originalSettings.Sysctls[i].apply(); err != nil {
		return err
	}
	t.originalSettings.Sysctls = slices.Delete(t.originalSettings.Sysctls, i, i+1)
	return t.originalSettings.store(t.cfg.StateFile)
}
