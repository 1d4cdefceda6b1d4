package nft

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/partition"
)

var (
	// ErrNotSupported: the kernel lacks something; the error names it.
	ErrNotSupported = errors.New("not supported by this kernel")

	// ErrUnknown: the result of a change could not be read back. The kernel may hold
	// the old share, the new one, or none. Confirm fails until an Apply succeeds, so
	// the lease runs out.
	ErrUnknown = errors.New("the state of the filter is unknown")

	// ErrGone: the table is not there, so nothing is admitted. Somebody
	// flushed the ruleset; Reset puts a closed one in place.
	ErrGone = errors.New("the filter's table is gone")

	// ErrNotArmed: the heartbeat is not armed, because it never was, was too
	// long ago, or is not newer than one armed before.
	ErrNotArmed = errors.New("heartbeat not armed")
)

var errClosed = fmt.Errorf("nft: %w", os.ErrClosed)

// readings is how often an unexpected listing is read again. The kernel sends a list
// in parts, and another program's transaction between two parts can falsify it.
const readings = 10

// A Filter is our table in the kernel, and the lease. Its methods may be
// called from several goroutines: Arm and Confirm never wait for the others.
type Filter struct {
	cfg     Config
	all     partition.Set // the buckets that there are
	table   *table        // replaced under all three locks
	secrets secrets
	renewer *renewer
	unknown atomic.Bool
	newest  atomic.Uint64 // the last n that was armed
	staging staging

	defragment bool // the kernel can reassemble IPv6 before the input hook

	// The locks are taken in this order: rules, write, read.
	//
	// rules serialises all that writes or reads rules. That can take long, so Apply and
	// Settle do without it.
	rules     sync.Mutex
	econn     *nftables.Conn // for edits
	inspector inspector
	editing   atomic.Bool // Prepare is under way

	// write serialises transactions. It may be held as long as other people's
	// transactions take.
	write   sync.Mutex
	wconn   *nftables.Conn
	applied Desired

	// read serialises everything that only looks, which waits for nobody.
	read     sync.Mutex
	rconn    *nftables.Conn
	verified uint32            // the ruleset's generation in which the table was found intact
	want     Desired           // the buckets that it must hold then
	pending  Desired           // or these, while a transaction is under way
	settling map[int]time.Time // until when, per bucket
	earlier  counts            // of the tables before this one
	last     counts            // as last read from this one

	earlierBuckets []BucketStats // of elements that were replaced
	earlierBytes   uint64        // likewise
	lastBuckets    []bucketCount // as last read
}

// Open puts the table in place, closed, in one transaction, replacing one
// that a crash left; and shows that the lease's datagrams reach it. The kernel
// is as it was if Open fails.
func Open(cfg Config) (_ *Filter, err error) {
	divider, err := cfg.check()
	if err != nil {
		return nil, err
	}
	cfg.Plan, cfg.MAC = divider.Plan, slices.Clone(cfg.MAC)
	f := &Filter{
		cfg: cfg, all: partition.FullSet(cfg.Plan.Buckets), table: newTable(cfg.Name, divider.IdentityChange(), 0, cfg.Queues != nil), secrets: newSecrets(),
		earlierBuckets: make([]BucketStats, cfg.Plan.Buckets), lastBuckets: make([]bucketCount, cfg.Plan.Buckets),
		settling: map[int]time.Time{}, defragment: canDefrag(), staging: staging{optional: cfg.companion},
	}
	f.table.build(&cfg, f.secrets, f.defragment)
	if f.renewer, err = newRenewer(cfg.renewalAddr(), f.secrets.datagram); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	for _, conn := range []**nftables.Conn{&f.econn, &f.wconn, &f.rconn} {
		if *conn, err = nftables.New(nftables.AsLasting()); err != nil {
			return nil, fmt.Errorf("nft: open a netlink socket: %w", err)
		}
	}
	if err := f.inspector.open(); err != nil {
		return nil, err
	}
	if err := f.Reset(); err != nil {
		return nil, err
	}
	if cfg.companion { // it holds no lease
		return f, nil
	}
	if err := f.tryRenewal(); err != nil {
		return nil, err
	}
	return f, nil
}

// Reset replaces the table by a closed one, in one transaction, and reads it
// back. It is the cure for ErrGone and for a table that Verify finds changed. A change of
// the plan keeps its stage.
func (f *Filter) Reset() error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.write.Lock()
	defer f.write.Unlock()
	f.read.Lock()
	defer f.read.Unlock()
	return f.resetLocked()
}

func (f *Filter) resetLocked() error {
	f.table.remove(f.wconn)
	if err := f.table.declare(f.wconn); err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	sent := f.wconn.Flush()
	d, err := f.readBackLocked(Desired{})
	switch open := err == nil && !d.Rest.Empty(); {
	case open && sent == nil:
		err = fmt.Errorf("%w: %d buckets are open in a closed table", errStrange, d.Rest.Len())
	case open, sent != nil && !errors.Is(sent, unix.ENOBUFS):
		return fmt.Errorf("nft: replace table %s: %w", f.cfg.Name, sent)
	}
	if err == nil {
		err = errors.Join(f.staging.restore(f.table, f.renewer), f.inspector.record(f.table, len(f.table.sets()), len(counterNames)))
	}
	if err != nil {
		f.unknown.Store(true)
		return fmt.Errorf("nft: table %s: %w: %w", f.cfg.Name, ErrUnknown, errors.Join(sent, err))
	}
	for i := range f.last {
		f.earlier[i] += f.last[i]
	}
	f.last, f.verified = counts{}, 0
	f.applied, f.want, f.pending = Desired{}, Desired{}, Desired{}
	clear(f.settling)
	f.unknown.Store(false)
	return nil
}

// Replan replaces the table by a closed one that divides flows in another way,
// with as many buckets. If it fails the old one stays, or what is in the kernel
// is unknown, as after Reset.
func (f *Filter) Replan(p partition.Plan) error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.write.Lock()
	defer f.write.Unlock()
	f.read.Lock()
	defer f.read.Unlock()
	cfg := f.cfg
	cfg.Plan = p
	divider, err := cfg.check()
	if err != nil {
		return err
	}
	if p.Buckets != f.cfg.Plan.Buckets {
		return fmt.Errorf("nft: %d buckets instead of %d: their number cannot change", p.Buckets, f.cfg.Plan.Buckets)
	}
	cfg.Plan = divider.Plan
	next := newTable(cfg.Name, divider.IdentityChange(), 0, cfg.Queues != nil)
	next.build(&cfg, f.secrets, f.defragment)
	was, wasPlan := f.table, f.cfg.Plan
	f.table, f.cfg.Plan = next, cfg.Plan
	if err = f.resetLocked(); err != nil && !errors.Is(err, ErrUnknown) {
		f.table, f.cfg.Plan = was, wasPlan
	}
	return err
}

// tryRenewal shows that a datagram meets the lease's rules and nothing before
// them.
func (f *Filter) tryRenewal() error {
	consumed, err := f.renewer.send(opArm, 0)
	if err != nil {
		return fmt.Errorf("nft: send to %v: %w; is the loopback interface up?", f.cfg.renewalAddr(), err)
	}
	s, err := f.Stats()
	if err != nil {
		return err
	}
	if !consumed || s.Armed == 0 {
		return fmt.Errorf("nft: the lease's datagram to %v did not reach our rule: "+
			"some output chain of a priority below %d takes it; let it pass there", f.cfg.renewalAddr(), leasePriority)
	}
	return nil
}

func (f *Filter) gone(what string, err error) error {
	if errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("nft: table %s: %w", f.cfg.Name, ErrGone)
	}
	return fmt.Errorf("nft: table %s: %s: %w", f.cfg.Name, what, err)
}

// Arm arms heartbeat n, which must be above every n before. Call it just
// before the heartbeat is sent: the lease that n may earn ends Config.Lease
// after now. It does not allocate and waits for no transaction. Errors:
// ErrGone, ErrNotArmed if n is not above the last.
func (f *Filter) Arm(n uint64) error { return f.arm(opArm, n) }

func (f *Filter) arm(op byte, n uint64) error {
	for {
		last := f.newest.Load()
		if n <= last {
			return ErrNotArmed
		}
		if f.newest.CompareAndSwap(last, n) {
			break
		}
	}
	consumed, err := f.renewer.send(op, n)
	switch {
	case err != nil:
		return fmt.Errorf("nft: arm heartbeat %d: %w", n, err)
	case !consumed:
		return ErrGone
	}
	return nil
}

// Confirm renews the lease if heartbeat n is still armed in the kernel. It
// does not allocate and waits for no transaction. Errors: ErrNotArmed, which
// is also the answer of a kernel without our table; ErrUnknown after an Apply
// that returned it, or an Enter that failed.
func (f *Filter) Confirm(n uint64) error { return f.confirm(opConfirm, n) }

func (f *Filter) confirm(op byte, n uint64) error {
	if f.unknown.Load() || f.staging.failed.Load() {
		return ErrUnknown
	}
	if n == 0 || n > f.newest.Load() {
		return ErrNotArmed
	}
	consumed, err := f.renewer.send(op, n)
	switch {
	case err != nil:
		return fmt.Errorf("nft: confirm heartbeat %d: %w", n, err)
	case !consumed:
		return ErrNotArmed
	}
	return nil
}

// Renewable returns why the datagrams of Arm and Confirm cannot be sent, or nil. They
// need the loopback interface and its addresses.
func (f *Filter) Renewable() error { return f.renewer.connect() }

// Verify reports whether the table is as Reset and Apply left it. If not,
// somebody else touched it: call Reset, which closes. It is cheap while nobody
// changes anything in this network namespace. It reports true in the middle of a
// Prepare, which verifies the table at its end.
func (f *Filter) Verify() (bool, error) {
	if f.editing.Load() {
		return true, nil
	}
	f.rules.Lock()
	defer f.rules.Unlock()
	return f.verifyLocked()
}

// verifyLocked needs the lock rules alone.
func (f *Filter) verifyLocked() (bool, error) {
	if f.econn == nil {
		return false, errClosed
	}
	gen, err := f.econn.GetGen()
	if err != nil {
		return false, fmt.Errorf("nft: read the generation: %w", err)
	}
	f.read.Lock()
	transaction := gen.ID != f.verified
	f.read.Unlock()
	if same, err := f.inspector.unchanged(f.table, transaction); !same || !transaction {
		return same, err
	}
	f.read.Lock()
	defer f.read.Unlock()
	got, err := f.readBackLocked(f.want, f.pending)
	switch err := cmp.Or(err, f.checkStage()); {
	case errors.Is(err, unix.ENOENT), errors.Is(err, errStrange):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("nft: %w", err)
	case got == f.want:
		f.verified = gen.ID
	case got != f.pending:
		return false, nil
	}
	return true, nil
}

// Close removes the table and gives the lock back. It may be called twice.
func (f *Filter) Close() error {
	f.rules.Lock()
	defer f.rules.Unlock()
	f.write.Lock()
	defer f.write.Unlock()
	err := closeConn(&f.econn)
	if f.wconn != nil {
		f.table.remove(f.wconn)
		if ferr := f.wconn.Flush(); ferr != nil {
			err = fmt.Errorf("nft: remove table %s: %w", f.cfg.Name, ferr)
		}
		err = errors.Join(err, closeConn(&f.wconn))
	}
	f.read.Lock()
	defer f.read.Unlock()
	if f.rconn != nil {
		err = errors.Join(err, closeConn(&f.rconn), f.inspector.close())
	}
	return errors.Join(err, f.renewer.close())
}

// closeConn closes a connection if there is one, and forgets it.
func closeConn(c **nftables.Conn) (err error) {
	if *c != nil {
		err, *c = (*c).CloseLasting(), nil
	}
	return err
}
