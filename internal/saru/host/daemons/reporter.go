package daemons

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
)

const (
	// pollInterval is the usual time between two polls. A poll costs each daemon more
	// processor time than a heartbeat.
	pollInterval = time.Second
	// quickPollInterval is the time between two polls while the share depends on the next answer.
	quickPollInterval = 200 * time.Millisecond
	// peerFaultDelay is how long a daemon must complain of a peer. It outlasts a restart of the
	// peer, and lets the peer's own director report the cause first.
	peerFaultDelay = 4 * time.Second
)

// Config holds what the monitor of a daemon needs.
type Config struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	SetFault func(context.Context, fault.Fault)
	// Socket is the daemon's control socket.
	Socket string
	// IsConfigured is true if control.expect names the daemon.
	IsConfigured bool
	// MarkerPrefix begins the path of the file which records that the daemon was seen.
	MarkerPrefix string
	// IPVSAddrs returns the share's virtual addresses. It is nil unless IPVS serves them.
	IPVSAddrs func() []netip.Prefix
	// CountUnguardedServices returns how many services IPVS has for the share, or 0 if checkd belongs here.
	CountUnguardedServices func() int
	// HasFullNAT is share.full_nat.
	HasFullNAT bool
	// OtherAddrs returns the director's addresses outside the share. It may be nil.
	OtherAddrs func() *checkdapi.OtherAddresses
}

// A finding is a fault that one poll has found.
type finding struct {
	fault.Fault
	// delay is how long the polls must keep finding it before it is reported.
	delay time.Duration
}

type faultKey struct {
	source  fault.Source
	subject string
}

// A reporter turns the findings of successive polls into changes of the table of faults.
type reporter struct {
	setFault func(context.Context, fault.Fault)
	foundAt  map[faultKey]time.Time
	reported map[faultKey]fault.Fault
}

// update reports the findings that have lasted long enough, and clears the faults that are not
// among the findings.
func (r *reporter) update(ctx context.Context, now time.Time, findings []finding) {
	foundAt, reported := map[faultKey]time.Time{}, map[faultKey]fault.Fault{}
	for _, f := range findings {
		key := faultKey{f.Source, f.Subject}
		since, isOld := r.foundAt[key]
		if !isOld {
			since = now
		}
		foundAt[key] = since
		if now.Sub(since) < f.delay && !r.reported[key].IsActive() {
			continue
		}
		reported[key] = f.Fault
		if r.reported[key] != f.Fault {
			r.setFault(ctx, f.Fault)
		}
	}
	for key := range r.reported {
		if !reported[key].IsActive() {
			r.setFault(ctx, fault.Fault{Source: key.source, Subject: key.subject})
		}
	}
	r.foundAt, r.reported = foundAt, reported
}

// degradesBy reports whether the fault of a source is reported, and degrades the director.
func (r *reporter) degradesBy(source fault.Source) bool {
	return r.reported[faultKey{source: source}].Degrades()
}

func (c *Config) listIPVSAddrs() []netip.Prefix {
	if c.IPVSAddrs == nil {
		return nil
	}
	return c.IPVSAddrs()
}
