package source

import "time"

// A FirstPacketReporter is a Kernel whose source may report a connection at its first packet,
// and without delay.
type FirstPacketReporter interface {
	ReportsFirstPackets() bool
}

// A WindowedKernel is a Kernel that helps the engine to gather connections under load. Only BPF
// can, so the methods other than ReportsLatePackets fall back to plain behaviour under another
// source.
type WindowedKernel interface {
	// ReportsLatePackets reports whether a closed TCP connection that the engine was not told
	// to announce is reported at its next packet after the window.
	ReportsLatePackets() bool
	// SetWindow sets how young a connection must be for its end to be marked as brief
	// (usersync.Record.Brief). With a window above 0 the caller must call PollEvents regularly.
	// Calls must not be concurrent.
	SetWindow(window time.Duration)
	// PollEvents passes the pending events to the Mirror. A burst of expiries may follow later.
	PollEvents()
	// ForEachOpenEntry is like ForEachEntry, but may leave out the closed TCP connections that
	// local packets have touched.
	ForEachOpenEntry(pace func() error, fn func(*Entry)) error
}

// ReportsLatePackets implements WindowedKernel.
func (s *Switch) ReportsLatePackets() bool {
	k := s.active.Load().bpf
	return k != nil && k.stopErr.Load() == nil
}

// SetWindow implements WindowedKernel.
func (s *Switch) SetWindow(window time.Duration) {
	if k := s.active.Load().bpf; k != nil {
		if err := k.listener.SetWindow(window); err != nil {
			s.log.Debug("connections may be announced late", "err", err)
		}
	}
}

// PollEvents implements WindowedKernel.
func (s *Switch) PollEvents() {
	if k := s.active.Load().bpf; k != nil {
		k.listener.PollUrgent(k.handler)
	}
}

// ForEachOpenEntry implements WindowedKernel.
func (s *Switch) ForEachOpenEntry(pace func() error, fn func(*Entry)) error {
	a := s.active.Load()
	if a.bpf == nil {
		return a.ForEachEntry(pace, fn)
	}
	return a.bpf.listEntries(a.bpf.observer.DumpOpen, pace, fn)
}
