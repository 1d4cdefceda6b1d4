package forward

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/desired"
	"saru/partition"
	"saru/partition/nft"
)

// A Program is a filter that forwards frames itself, as that of package bpf does.
type Program interface {
	SetRoutes(r nft.Routes, ttl time.Duration) error
	CountForwarded() (nft.ForwarderStats, error)
}

// A Forwarder combines a Fence with a Program or the nftables rules, which forward frames.
type Forwarder struct {
	fence *Fence
	// rules are on standby while there is a program.
	rules     *nft.Forwarder
	routesTTL time.Duration

	mu      sync.Mutex
	program Program
	// programStats are the last counts of a program that has gone, so that no counter falls.
	programStats nft.ForwarderStats
}

// Open installs the Fence, and the rules if program is nil. There are no routes yet. cfg must equal
// that of the share's Filter.
func Open(cfg nft.Config, program Program) (_ *Forwarder, err error) {
	f := &Forwarder{program: program, routesTTL: cfg.RoutesTTL()}
	openRules := nft.OpenForwarder
	if program != nil {
		openRules = nft.OpenStandbyForwarder
	}
	if f.rules, err = openRules(cfg); err != nil {
		return nil, err
	}
	if f.fence, err = OpenFence(cfg.Interface, cfg.ShareID, cfg.Plan.VIPs); err != nil {
		return nil, errors.Join(err, f.rules.Close())
	}
	return f, nil
}

// Set replaces the routes. Call it several times per nft.RoutesTTL.
func (f *Forwarder) Set(r nft.Routes) error {
	return errors.Join(f.setProgramRoutes(r), f.rules.Set(r))
}

func (f *Forwarder) setProgramRoutes(r nft.Routes) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.program == nil {
		return nil
	}
	return f.program.SetRoutes(r, f.routesTTL)
}

// ReplaceProgram installs the rules, which forward as soon as the Program is closed. Call it just before
// that, when the Program admits nothing. Otherwise both would copy the admitted fragments. After an
// error the next Set installs the rules.
func (f *Forwarder) ReplaceProgram() error {
	err := f.rules.Activate()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.program != nil {
		f.programStats, _ = f.program.CountForwarded() // Counts that cannot be read are lost.
		f.program = nil
	}
	return err
}

// Replan changes how flows are divided.
func (f *Forwarder) Replan(p partition.Plan) error { return f.rules.Replan(p) }

// Prepare begins a change of the plan: frames then go to their owner under each of the two
// plans. Their virtual addresses apply at once. See [nft.Forwarder.Prepare].
func (f *Forwarder) Prepare(from, to partition.Plan) error {
	return errors.Join(f.fence.SetVIPs(from.VIPs), f.rules.Prepare(from, to))
}

// Probe checks that the kernel can load a Fence's program. It changes nothing.
func Probe() error {
	fd, err := loadProgram(assembleFence([]netip.Prefix{netip.MustParsePrefix("192.0.2.1/32"), netip.MustParsePrefix("2001:db8::1/128")}))
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// Stats returns the counters of forwarded frames.
func (f *Forwarder) Stats() (nft.ForwarderStats, error) {
	byRules, err := f.rules.Stats()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.program != nil {
		return f.program.CountForwarded()
	}
	return nft.ForwarderStats{Forwarded: byRules.Forwarded + f.programStats.Forwarded, Copied: byRules.Copied + f.programStats.Copied}, err
}

// RepairFence reports whether the Fence was in place, and restores it if it was not. Without
// the Fence only the nftables rules keep out other directors' packets.
func (f *Forwarder) RepairFence() (wasIntact bool, err error) {
	if wasIntact, err = f.fence.Intact(); wasIntact || err != nil {
		return wasIntact, err
	}
	return false, f.fence.Restore()
}

// String implements desired.Object.
func (f *Forwarder) String() string { return "forwarding on " + f.fence.device }

// These are the values that Wanted and Found give for the Fence and for the rules.
const (
	stateInPlace       = "in place"
	stateGoneOrChanged = "gone or changed"
	// These two are for the rules, while there is a Program.
	stateAbsent   = "absent"
	stateLeftOver = "left over"
)

// Wanted returns the state in which the Fence and the rules are both in place. It implements
// desired.Object.
func (f *Forwarder) Wanted() desired.State {
	return desired.State{f.fence.String(): stateInPlace, f.rules.String(): f.describeRules(true)}
}

func (f *Forwarder) describeRules(isIntact bool) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.program == nil && isIntact:
		return stateInPlace
	case f.program == nil:
		return stateGoneOrChanged
	case isIntact:
		return stateAbsent
	}
	return stateLeftOver
}

// Found reads from the kernel whether the Fence and the rules are in place. It implements
// desired.Object.
func (f *Forwarder) Found() (desired.State, error) {
	fence, err := f.fence.Intact()
	if err != nil {
		return nil, err
	}
	rules, err := f.rules.Intact()
	is := map[bool]string{true: stateInPlace, false: stateGoneOrChanged}
	return desired.State{f.fence.String(): is[fence], f.rules.String(): f.describeRules(rules)}, err
}

// Restore installs the Fence and the rules again. It implements desired.Object.
func (f *Forwarder) Restore() error { return errors.Join(f.fence.Restore(), f.rules.Restore()) }

// Close removes the Fence and the rules. It may be called twice.
func (f *Forwarder) Close() error { return errors.Join(f.rules.Close(), f.fence.Close()) }

// A Director is a director's MAC and buckets.
type Director struct {
	MAC nft.MAC
	// Open has the buckets in which the director admits new flows.
	Open partition.Set
	// Rest has the buckets in which it admits established flows, and contains Open.
	Rest partition.Set
}

// RoutesOf computes a director's routes from its own buckets and those of its peers.
// If two peers claim a bucket, the lower MAC wins; their leases soon end that
// conflict.
//
// A bucket's established flows go to the director that has the bucket open, or else to one
// that has it in Rest. If the bucket is in Rest here and open elsewhere, it is moving, and
// both directors get these flows.
func RoutesOf(open, rest partition.Set, others []Director) nft.Routes {
	others = slices.Clone(others)
	slices.SortFunc(others, func(a, b Director) int { return bytes.Compare(a.MAC[:], b.MAC[:]) })
	if len(others) > nft.MaxPeers {
		others = others[:nft.MaxPeers]
	}
	r := nft.Routes{Open: map[int]nft.MAC{}, Rest: map[int]nft.MAC{}, Held: open.Union(rest)}
	for i := len(others) - 1; i >= 0; i-- {
		o := &others[i]
		r.All = append([]nft.MAC{o.MAC}, r.All...)
		restElsewhere := o.Rest.Minus(r.Held)
		for b := range restElsewhere.All() {
			r.Rest[b] = o.MAC
		}
	}
	for _, other := range slices.Backward(others) {
		opens := other.Open.Minus(open)
		for b := range opens.All() {
			r.Open[b], r.Rest[b] = other.MAC, other.MAC
		}
	}
	return r
}

// AlsoRestOf returns the value of r.AlsoRest for directors that keep their local connections
// (nft.Config.Local): each bucket's directors that admit its established flows, and to which
// r.Rest does not send them.
func AlsoRestOf(r nft.Routes, others []Director) map[int][]nft.MAC {
	also := map[int][]nft.MAC{}
	for _, o := range others {
		moving := o.Rest.Minus(o.Open)
		for b := range moving.All() {
			if r.Rest[b] != o.MAC {
				also[b] = append(also[b], o.MAC)
			}
		}
	}
	return also
}
