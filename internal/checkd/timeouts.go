package checkd

import (
	"cmp"

	"saru/ipvs"
)

// A timeoutKernel is a writer.Kernel that has the timeouts of 'ipvsadm --set'.
type timeoutKernel interface {
	Timeouts() (ipvs.Timeouts, error)
	SetTimeouts(ipvs.Timeouts) error
}

// setTimeouts takes the key timeouts of a new configuration.
func (k *tableKeeper) setTimeouts(t ipvs.Timeouts) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.timeouts = t
	// The next audit tries again, and reports the error.
	_ = k.writeTimeoutsLocked()
}

// writeTimeoutsLocked gives the kernel the configured timeouts, unless it has them.
func (k *tableKeeper) writeTimeoutsLocked() error {
	kernel, hasTimeouts := k.kernel.(timeoutKernel)
	if !hasTimeouts || k.timeouts == (ipvs.Timeouts{}) {
		return nil
	}
	have, err := kernel.Timeouts()
	want := ipvs.Timeouts{TCP: cmp.Or(k.timeouts.TCP, have.TCP), TCPFin: cmp.Or(k.timeouts.TCPFin, have.TCPFin), UDP: cmp.Or(k.timeouts.UDP, have.UDP)}
	if err != nil || have == want {
		return err
	}
	if err := kernel.SetTimeouts(want); err != nil {
		return err
	}
	k.counters.KernelChanges++
	k.events.info(eventKindService, "the timeouts of IPVS are now tcp %v, tcp_fin %v and udp %v", want.TCP, want.TCPFin, want.UDP)
	return nil
}
