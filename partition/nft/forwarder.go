package nft

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/sysctl"
	"saru/partition"
)

// A Forwarder forwards frames for a virtual address to the directors that serve their buckets.
// It rewrites the destination MAC, and sends the frame out of the interface on which it
// arrived. It runs before a Filter, which decides the frames that remain. A Forwarder admits
// nothing, so no mistake of it can get a packet accepted twice.
//
//	ingress ─► own MAC, VIP ─► from a director? leave it ─► bucket ─► map open or rest
//	                                                          │
//	       found: write MACs, send a copy ─► none of it ours? drop
//	                                    else leave it to the Filter
//
// A frame that comes from a director is not forwarded again, so no frame loops. The one
// exception, which goes back to its sender once, is ForwardingProbeSeq. Every director
// gets a copy of a fragment, as it would from a switch that floods.
//
// The rules outlive the process. After its death the other directors have its buckets, but a
// router with ECMP still sends their packets here. So if Set has not been called for
// Config.RoutesTTL, the frames that would go only to the Filter are also sent to one of the other
// directors. That director has forgotten this one by then, and forwards the frame as if it
// came from a router.
type Forwarder struct {
	// forwarderTable is replaced only while both rulesMu and mu are held.
	forwarderTable
	// netns identifies the network namespace of OpenForwarder. It is empty if that is unknown.
	netns string

	// rulesMu serialises everything that writes or reads rules. It is taken before mu.
	rulesMu        sync.Mutex
	editConn       *nftables.Conn
	tamperDetector tamperDetector

	mu        sync.Mutex
	writeConn *nftables.Conn
	readConn  *nftables.Conn
	routes    Routes
	// isKernelInSync is set if the kernel is known to have the table with f.routes. Otherwise
	// the next Set replaces the whole table.
	isKernelInSync bool
	// isOnStandby is set while the table is to be absent. It is written only while both rulesMu and
	// mu are held.
	isOnStandby bool

	// verifiedGeneration is the generation number of the nftables ruleset in which the table
	// was last found intact.
	verifiedGeneration uint32
	// livenessRenewedAt is when the set "live" last got a fresh element, which shows the rules
	// that this process is alive.
	livenessRenewedAt time.Time
	// livenessSocket sends the frames that renew that element. It is -1 once it is closed.
	livenessSocket int
}

// MaxPeers is how many other directors a Forwarder can know.
const MaxPeers = 31

// RoutesTTL is the least time for which a Forwarder counts its process as alive after each Set.
const RoutesTTL = 1200 * time.Millisecond

// RoutesTTL returns that time for this share. The other directors count this one as a director for a
// little more than a lease after its last heartbeat. Until then they would not pass on the fragments
// that only one of them gets, so the routes must last longer.
func (c *Config) RoutesTTL() time.Duration {
	const longestTimeBetweenRenewals = RoutesTTL * 3 / 4
	return max(RoutesTTL, c.Lease+c.Lease/50+longestTimeBetweenRenewals)
}

// A MAC is an Ethernet address.
type MAC [6]byte

// Routes describe where the frames of other directors' buckets go.
type Routes struct {
	// Open maps a bucket to the director that gets its new flows.
	Open map[int]MAC
	// Rest maps a bucket to the director that gets its established flows.
	Rest map[int]MAC
	// AlsoRest maps a bucket to the further directors that get its TCP connections' packets,
	// because they may have some of the connections. It needs Config.Local, and only the first
	// 15 directors count.
	AlsoRest map[int][]MAC
	// Held has the buckets in which this director itself admits some flows. Their frames go on
	// to its Filter, whether or not a copy is forwarded.
	Held partition.Set
	// All lists the other directors' MACs, sorted. There are at most MaxPeers.
	All []MAC
	// AreWatched makes every frame reach the interface's packet sockets before it is forwarded. Only
	// XDP would take it earlier.
	AreWatched bool
}

// Check returns an error if r has too many directors.
func (r *Routes) Check() error {
	if len(r.All) > MaxPeers {
		return fmt.Errorf("nft: %d other directors: at most %d", len(r.All), MaxPeers)
	}
	return nil
}

func (r *Routes) equal(s *Routes) bool {
	return maps.Equal(r.Open, s.Open) && maps.Equal(r.Rest, s.Rest) && maps.EqualFunc(r.AlsoRest, s.AlsoRest, slices.Equal) &&
		r.Held == s.Held && slices.Equal(r.All, s.All)
}

// OpenForwarder installs a table that forwards nothing yet, and replaces one that a crash
// left. It uses the fields Name, ShareID, Interface, MAC, Plan, Lease, Local and Fragments of cfg.
func OpenForwarder(cfg Config) (*Forwarder, error) {
	f, err := newForwarder(cfg)
	if err != nil {
		return nil, err
	}
	if err := f.Activate(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// OpenStandbyForwarder is OpenForwarder for a share whose BPF program forwards. It only removes the
// table that a crash left. The Forwarder then follows the plans and the routes, without a table
// until Activate.
func OpenStandbyForwarder(cfg Config) (*Forwarder, error) {
	f, err := newForwarder(cfg)
	if err != nil {
		return nil, err
	}
	if err := f.removeTable(f.editConn); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Activate ends the standby, and installs the table. If that fails, the next Set tries again.
func (f *Forwarder) Activate() error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isOnStandby = false
	return f.setRoutesLocked(f.routes)
}

func newForwarder(cfg Config) (_ *Forwarder, err error) {
	cfg.Own = true
	divider, err := cfg.check()
	if err != nil {
		return nil, err
	}
	if _, err := net.InterfaceByName(cfg.Interface); err != nil {
		return nil, fmt.Errorf("nft: interface %q: %w", cfg.Interface, err)
	}
	f := &Forwarder{cfg: cfg, isOnStandby: true}
	f.netns, _ = sysctl.NetNamespaceID()
	if f.livenessSocket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
		return nil, fmt.Errorf("nft: open a packet socket: %w", err)
	}
	f.build(divider.IdentityChange(), 0)
	for _, c := range []**nftables.Conn{&f.editConn, &f.writeConn, &f.readConn} {
		if *c, err = nftables.New(nftables.AsLasting()); err != nil {
			return nil, errors.Join(fmt.Errorf("nft: open a netlink socket: %w", err), f.Close())
		}
	}
	if err := f.tamperDetector.open(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Replan replaces the table by one for another plan, and keeps the routes.
func (f *Forwarder) Replan(p partition.Plan) error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	cfg := f.cfg
	cfg.Plan = p
	divider, err := cfg.check()
	if err != nil {
		return err
	}
	f.cfg = cfg
	f.build(divider.IdentityChange(), 0)
	f.isKernelInSync = false
	return f.setRoutesLocked(f.routes)
}

// Prepare is like Filter.Prepare, but a Forwarder has no stages. It forwards a frame to its
// owner under each plan, and their Filters decide. Set can run meanwhile. If the table cannot
// be edited, Prepare replaces it. If that fails too, the next Set replaces it.
func (f *Forwarder) Prepare(from, to partition.Plan) error {
	change, err := partition.NewChangeFromPlans(from, to)
	if err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	if f.editConn == nil {
		return errClosed
	}
	next := f.forwarderTable
	next.cfg.followOwnMAC(f.netns)
	next.build(change, f.table.editCount+1)
	e := tableEdit{
		conn: f.editConn, tamperDetector: &f.tamperDetector, writeMu: &f.mu,
		oldTable: f.table, newTable: next.table, oldSets: f.allSets(Routes{}), newSets: next.allSets(Routes{}),
		currentBucketSets: func() []setWithElements { return next.variableSets(f.routes) },
		switchToNewTable:  func() { f.forwarderTable = next },
	}
	intact := func() bool {
		is, _ := f.isIntactLocked()
		return is
	}
	edited := !f.isOnStandby && intact() && e.run() == nil && intact()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forwarderTable, f.isKernelInSync = next, f.isKernelInSync && edited
	return f.setRoutesLocked(f.routes)
}

// Set makes the kernel forward frames by r, in one transaction. It replaces the whole table on
// the first call, and after an error or the table's loss. Call it several times per RoutesTTL,
// even if the routes have not changed. Such a call commits no transaction.
func (f *Forwarder) Set(r Routes) error {
	f.mu.Lock()
	if !f.isKernelInSync && !f.isOnStandby {
		f.mu.Unlock()
		f.rulesMu.Lock()
		defer f.rulesMu.Unlock()
		f.mu.Lock()
	}
	defer f.mu.Unlock()
	return f.setRoutesLocked(r)
}

// setRoutesLocked is Set. The caller holds mu, and also rulesMu if the table may be replaced.
func (f *Forwarder) setRoutesLocked(r Routes) error {
	if err := r.Check(); err != nil {
		return err
	}
	if f.isOnStandby {
		f.routes = r
		return nil
	}
	if f.isKernelInSync && r.equal(&f.routes) {
		return f.renewLiveness()
	}
	if f.isKernelInSync {
		for _, s := range f.variableSets(r) {
			f.writeConn.FlushSet(s.Set)
			if err := f.writeConn.SetAddElements(s.Set, s.elements); err != nil {
				return fmt.Errorf("nft: %w", err)
			}
		}
	} else if err := f.enqueueReplaceTable(r); err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	err := f.writeConn.Flush()
	if err == nil && !f.isKernelInSync {
		err = f.tamperDetector.recordFingerprint(f.table, len(f.allSets(r)), len(forwarderCounters))
	}
	if err != nil {
		f.isKernelInSync = false
		return fmt.Errorf("nft: table %s: %w", f.table.Name, err)
	}
	f.routes = r
	f.isKernelInSync = true
	f.livenessRenewedAt = time.Now()
	return nil
}

func (f *Forwarder) String() string {
	// The lock is needed because Prepare and Replan replace f.t.
	f.mu.Lock()
	defer f.mu.Unlock()
	return "the table " + f.table.Name
}

// Intact reports whether the table is as Set left it: its hook, rules and routes. On standby the
// table must be absent, although a saved ruleset can bring one back.
func (f *Forwarder) Intact() (bool, error) {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	return f.isIntactLocked()
}

// isIntactLocked is Intact. The caller holds rulesMu, but not mu.
func (f *Forwarder) isIntactLocked() (bool, error) {
	if f.isOnStandby {
		_, err := f.editConn.ListTableOfFamily(f.table.Name, f.table.Family)
		if errors.Is(err, unix.ENOENT) {
			return true, nil
		}
		return false, err
	}
	gen, err := nftable.ReadGeneration(f.editConn)
	if err != nil {
		return false, fmt.Errorf("nft: read the generation: %w", err)
	}
	f.mu.Lock()
	transaction := gen != f.verifiedGeneration
	f.mu.Unlock()
	if same, err := f.tamperDetector.isUnchanged(f.table, transaction); !same || !transaction {
		return same, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	want := f.routeElements(f.routes)
	for _, s := range f.routeSets() {
		found, err := f.readConn.GetSetElements(s)
		if err != nil {
			return false, fmt.Errorf("nft: read table %s, set %s: %w", f.table.Name, s.Name, err)
		}
		if !sameElements(found, want[s]) {
			return false, nil
		}
	}
	f.verifiedGeneration = gen
	return true, nil
}

func sameElements(a, b []nftables.SetElement) bool { return maps.Equal(valuesByKey(a), valuesByKey(b)) }

func valuesByKey(elements []nftables.SetElement) map[string]string {
	values := make(map[string]string, len(elements))
	for _, e := range elements {
		values[string(e.Key)] = string(e.Val)
	}
	return values
}

// Restore replaces the table by a new one with the routes of the last Set. On standby it removes the table.
func (f *Forwarder) Restore() error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	if f.isOnStandby {
		return f.removeTable(f.editConn)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isKernelInSync = false
	return f.setRoutesLocked(f.routes)
}

// enqueueReplaceTable adds the removal of any existing table, and the creation of the whole
// new one, to the pending transaction.
func (f *Forwarder) enqueueReplaceTable(r Routes) error {
	c := f.writeConn
	c.AddTable(f.table.Table)
	c.DelTable(f.table.Table)
	c.AddTable(f.table.Table)
	for _, name := range forwarderCounters {
		c.AddObj(&nftables.NamedObj{Table: f.table.Table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	return f.table.enqueueCreateWithRules(c, f.table.chains, f.allSets(r))
}

// ForwarderStats holds the kernel's packet counts since the table was installed.
type ForwarderStats struct {
	// Forwarded counts the frames that were sent to their bucket's director, or to any
	// director after RoutesTTL.
	Forwarded uint64
	// Copied counts the copies of fragments.
	Copied uint64
}

// Stats reads the counters from the kernel. If the table is missing, it fails with ErrGone,
// and the next Set installs the table again.
func (f *Forwarder) Stats() (s ForwarderStats, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isOnStandby {
		return s, nil
	}
	objs, err := f.readConn.GetNamedObjects(f.table.Table)
	if errors.Is(err, unix.ENOENT) || err == nil && len(objs) == 0 {
		f.isKernelInSync = false
		return s, fmt.Errorf("nft: table %s: %w", f.table.Name, ErrGone)
	}
	if err != nil {
		return s, fmt.Errorf("nft: read table %s: %w", f.table.Name, err)
	}
	for _, o := range objs {
		named, _ := o.(*nftables.NamedObj)
		if named == nil {
			continue
		}
		if counter, ok := named.Obj.(*expr.Counter); ok && named.Name == counterForwarded {
			s.Forwarded = counter.Packets
		} else if ok && named.Name == counterFragmentCopies {
			s.Copied = counter.Packets
		}
	}
	return s, nil
}

func (f *Forwarder) removeTable(c *nftables.Conn) error {
	c.AddTable(f.table.Table)
	c.DelTable(f.table.Table)
	if err := c.Flush(); err != nil {
		return fmt.Errorf("nft: remove table %s: %w", f.table.Name, err)
	}
	return nil
}

// Close removes the table. It may be called twice.
func (f *Forwarder) Close() error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.livenessSocket >= 0 {
		unix.Close(f.livenessSocket)
		f.livenessSocket = -1
	}
	err := closeConn(&f.editConn)
	if f.writeConn != nil {
		err = errors.Join(err, f.removeTable(f.writeConn), closeConn(&f.writeConn))
	}
	if f.readConn != nil {
		err = errors.Join(err, closeConn(&f.readConn), f.tamperDetector.close())
	}
	return err
}
