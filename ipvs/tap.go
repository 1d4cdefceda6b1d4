package ipvs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/config"
	"saru/internal/nl"
	"saru/syncproto/kernelsync"
)

// syncGroup is the tap's multicast group, the kernel's default. It is in
// 224.0.0.0/24, so routes do not affect it.
var syncGroup = netip.AddrFrom4([4]byte{224, 0, 0, 81})

// A Tap captures the kernel's reports of IPVS connections, and injects connections.
// It is a task. Its methods are safe for concurrent use.
type Tap struct {
	log    *slog.Logger
	cfg    Config
	client *Client
	tun    atomic.Pointer[os.File]
	// tunReplaced is signalled when tun has been replaced.
	tunReplaced chan struct{}
	links       *nl.Conn
	guard       guard
	injector    *injector
	pinger      *pinger
	saved       savedSettings
	// pinRequests carries the calls of PinServers, each with a channel for its result.
	pinRequests chan chan error
	beats       *beatState
	readyCh     chan struct{}
	readyOnce   sync.Once

	// mu guards the next three fields.
	mu       sync.Mutex
	captured Captured
	// brokenSysctls and brokenThreads describe the state that cannot be restored.
	brokenSysctls, brokenThreads []string

	injected, deleted, unencodable atomic.Uint64
	// refreshPeriod is the kernel's refresh period, in nanoseconds.
	refreshPeriod atomic.Int64
	guarded       atomic.Bool
	// guardTried is used only by the goroutine that installs the guard.
	guardTried bool
	// beatsDueSince is the last time at which no heartbeat could be expected. Only watchHealth
	// uses it.
	beatsDueSince time.Time
	// refreshMu is held while refreshPeriod and its sysctl change.
	refreshMu sync.Mutex
	// problem is the reason why Healthy is false, or nil.
	problem   atomic.Pointer[string]
	closeOnce sync.Once
	closeErr  error
}

// Captured counts the tap's input.
type Captured struct {
	// Records counts the records passed to OnRecord.
	Records uint64
	// Beats counts the heartbeats that came back.
	Beats uint64
	// Other counts the packets on the interface that are no sync messages.
	Other uint64
	// Decoded has the decoder's counters, which include the heartbeats.
	Decoded kernelsync.Counts
}

// Stats are a Tap's counters since OpenTap.
type Stats struct {
	Captured
	// CaptureDrops counts the datagrams that were dropped because the Tap read too slowly.
	CaptureDrops uint64
	// Injected counts the injected records, without heartbeats.
	Injected uint64
	// Deleted counts the injected records that were deletions.
	Deleted uint64
	// Unencodable counts the connections that no sync message can carry.
	Unencodable uint64
	// InjectDrops counts the datagrams lost on the way to the backup thread.
	InjectDrops uint64
	// BeatDelay is the time from the last heartbeat's packet to its record.
	BeatDelay time.Duration
	// Guarded reports whether nftables keeps other processes off the tap.
	Guarded bool
	// Refresh is how often the kernel reports an active connection again.
	Refresh time.Duration
}

// OpenTap prepares the kernel and starts its sync threads. It fails without IPVS, or beside
// another Tap or another program's sync threads. The error then names the remedy, and the
// kernel is left unchanged. Call Run to capture, and Close after Run has returned to restore
// the kernel.
func OpenTap(log *slog.Logger, cfg Config) (*Tap, error) {
	cfg.setDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	client, err := dialOrExplain()
	if err != nil {
		return nil, err
	}
	t := &Tap{
		log: log, cfg: cfg, client: client,
		guard:       guard{iface: cfg.Interface, port: cfg.InjectPort},
		beats:       newBeatState(cfg.BeatRate, maxRefresh),
		tunReplaced: make(chan struct{}, 1),
		pinRequests: make(chan chan error),
		readyCh:     make(chan struct{}),
	}
	if err := t.open(); err != nil {
		return nil, err
	}
	return t, nil
}

// open makes the changes to the kernel, and undoes them on failure.
func (t *Tap) open() (err error) {
	if err := t.checkNoForeignThreads(); err != nil {
		return errors.Join(err, t.client.Close())
	}
	// Owning the interface makes this Tap the owner of an earlier Tap's leftovers.
	tun, err := openTUN(t.cfg.Interface)
	if err != nil {
		return errors.Join(err, t.client.Close())
	}
	t.tun.Store(tun)
	if err := t.start(); err != nil {
		t.cfg.Keep = false
		return errors.Join(err, t.Close())
	}
	return nil
}

// checkNoForeignThreads fails if another program has a sync thread.
func (t *Tap) checkNoForeignThreads() error {
	daemons, err := t.client.Daemons()
	if err != nil {
		return err
	}
	for _, d := range daemons {
		if !t.cfg.isOwnThread(d) {
			return config.NotReadyf("%s", t.cfg.foreignThreadMessage(d))
		}
	}
	return nil
}

func (t *Tap) start() (err error) {
	if err := t.takeOverLeftovers(); err != nil {
		return err
	}
	if err := checkLoopbackUp(); err != nil {
		return err
	}
	if t.links, err = nl.Dial(); err != nil {
		return err
	}
	if err := (sysctlResource{t}).Restore(); err != nil {
		return fmt.Errorf("set sysctl: %w", err)
	}
	// The tap also works without the guard.
	_ = t.installGuard()
	if err := (threadsResource{t}).Restore(); err != nil {
		return err
	}
	if t.injector, err = newInjector(t.cfg.InjectPort, t.cfg.InjectID); err != nil {
		return err
	}
	t.pinger, err = newPinger()
	return err
}

// takeOverLeftovers takes over from an earlier Tap. It stops that Tap's threads, and keeps its
// record of the original settings. If there is no record, it saves the current
// settings.
func (t *Tap) takeOverLeftovers() error {
	now, err := newSavedSettings()
	if err != nil {
		return err
	}
	saved, found, err := loadSaved(t.cfg.StateFile, now)
	if err != nil {
		t.log.Warn("record of the original kernel settings lost; the present values will be restored at exit", "err", err)
	}
	threadsLeft, err := t.stopDaemons(Master, Backup)
	if err != nil {
		return err
	}
	switch {
	case found:
		t.log.Info("taking over from a syncd that did not stop cleanly", "state", t.cfg.StateFile)
	case threadsLeft:
		t.log.Warn("a syncd left its sync threads without a record of the original kernel settings; the present values will be restored at exit", "state", t.cfg.StateFile)
	}
	had := len(saved.Sysctls)
	if err := saved.addCurrentValues(t.cfg.sysctls()); err != nil {
		return err
	}
	if !found || len(saved.Sysctls) > had {
		if err := saved.store(t.cfg.StateFile); err != nil {
			return fmt.Errorf("%w; make room, or name a writable place", err)
		}
	}
	t.saved = saved
	return nil
}

// stopDaemons stops our sync threads of the given roles, and reports whether any was running.
func (t *Tap) stopDaemons(roles ...Role) (bool, error) {
	daemons, err := t.client.Daemons()
	if err != nil {
		return false, err
	}
	stopped := false
	for _, d := range daemons {
		if !t.cfg.isOwnThread(d) || !slices.Contains(roles, d.Role) {
			continue
		}
		if err := t.client.StopDaemon(d.Role); err != nil && !errors.Is(err, unix.ESRCH) {
			return stopped, err
		}
		stopped = true
	}
	return stopped, nil
}

func checkLoopbackUp() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("interface lo: %w", err)
	}
	if lo.Attrs().Flags&unix.IFF_UP == 0 {
		return config.NotReadyf("interface lo is down; bring it up with \"ip link set lo up\"")
	}
	return nil
}

func (t *Tap) installGuard() error {
	err := t.guard.install()
	if err != nil && (t.guarded.Load() || !t.guardTried) {
		t.log.Warn("other local processes can reach the tap, nftables cannot guard it", "err", err)
	}
	t.guarded.Store(err == nil)
	t.guardTried = true
	return err
}

// Run captures until ctx ends.
func (t *Tap) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return t.newKeeper().Run(ctx) })
	g.Go(func() error { t.servePins(ctx); return nil })
	if t.cfg.InjectOnly {
		t.watchInjection(ctx)
		return g.Wait()
	}
	g.Go(func() error { return t.capture(ctx) })
	g.Go(func() error { t.runHeartbeat(ctx); return nil })
	g.Go(func() error { t.watchHealth(ctx); return nil })
	return g.Wait()
}

// Ready is closed when the first heartbeat has come back, or when it is clear that none will
// for now. Healthy then gives the reason.
func (t *Tap) Ready() <-chan struct{} { return t.readyCh }

func (t *Tap) markReady() { t.readyOnce.Do(func() { close(t.readyCh) }) }

func (t *Tap) String() string { return "kernel tap" }

// capture reads the interface, and each successor of it, until ctx ends.
func (t *Tap) capture(ctx context.Context) error {
	for {
		tun := t.tun.Load()
		err := t.readRecords(ctx, tun)
		if ctx.Err() == nil && nameOfTUN(tun) != "" {
			return fmt.Errorf("read the tap: %w", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.tunReplaced:
		}
	}
}

// readRecords passes the records from tun to OnRecord until a read fails or ctx ends.
func (t *Tap) readRecords(ctx context.Context, tun *os.File) error {
	if err := tun.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { tun.SetReadDeadline(time.Unix(1, 0)) })()
	buf := make([]byte, tunMTU)
	from := netip.AddrPortFrom(syncGroup, t.cfg.CapturePort)
	// Only this goroutine writes t.captured, so it may read without the lock.
	c := t.captured
	dec := kernelsync.Decoder{SyncID: t.cfg.CaptureID, Counts: c.Decoded}
	onRecord := func(conn *conntable.Connection) {
		if IsBeat(conn) {
			c.Beats++
			t.beats.noteReturn(beatIndex(conn), time.Now())
			t.markReady()
			return
		}
		c.Records++
		if t.cfg.OnRecord != nil {
			t.cfg.OnRecord(conn)
		}
	}
	for {
		n, err := tun.Read(buf)
		if err != nil {
			return err
		}
		if msg, ok := udpPayload(buf[:n], tunAddr, from); ok {
			// The decoder counts malformed input by reason.
			_ = dec.Decode(msg, onRecord)
		} else {
			c.Other++
		}
		c.Decoded = dec.Counts
		t.mu.Lock()
		t.captured = c
		t.mu.Unlock()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Settle waits until the kernel has processed all earlier calls of Inject and
// Delete, or ctx ends. It fails after 5 s. It blocks injection, and reads the table
// of all UDP sockets. So call it after a bulk transfer, not for each record.
func (t *Tap) Settle(ctx context.Context) error { return t.injector.settle(ctx) }

// Inject creates or overwrites the kernel's entries for conns. The kernel checks
// nothing, so the caller must never pass state that is older than the kernel's.
//
// Inject blocks while the backup thread is behind. If that thread is not running,
// Inject fails, possibly after a part of conns; Healthy gives the reason, and the
// caller should retry. On return up to 128 KiB may still be queued (see Settle).
//
// An entry whose service and real server the kernel lacks stays unbound until it is
// injected again.
func (t *Tap) Inject(conns []conntable.Connection) error {
	sent, unencodable, err := t.injector.inject(conns)
	t.injected.Add(uint64(sent))
	t.unencodable.Add(uint64(unencodable))
	return err
}

// Delete makes the kernel drop c within about two seconds, if Dest matches the
// entry's. Traffic meanwhile keeps the entry alive, with a shorter timeout, so the
// caller must check that it is gone.
func (t *Tap) Delete(c conntable.Connection) error {
	sent, unencodable, err := t.injector.inject([]conntable.Connection{deletionRecord(&c)})
	t.injected.Add(uint64(sent))
	t.deleted.Add(uint64(sent))
	t.unencodable.Add(uint64(unencodable))
	return err
}

// Stats returns the counters.
func (t *Tap) Stats() Stats {
	t.mu.Lock()
	s := Stats{Captured: t.captured}
	t.mu.Unlock()
	s.Injected, s.Deleted, s.Unencodable = t.injected.Load(), t.deleted.Load(), t.unencodable.Load()
	s.Guarded, s.Refresh = t.guarded.Load(), time.Duration(t.refreshPeriod.Load())
	_, s.BeatDelay = t.beats.lastReturn()
	s.InjectDrops = t.Lost()
	drops, err := os.ReadFile(filepath.Join("/sys/class/net", t.cfg.Interface, "statistics/tx_dropped"))
	if err == nil {
		s.CaptureDrops, _ = strconv.ParseUint(strings.TrimSpace(string(drops)), 10, 64)
	}
	return s
}

// Lost returns how many datagrams were lost since OpenTap although Inject
// succeeded. They overflowed the backup thread's socket or never reached it, so the
// kernel may lack their records. Each restart of the thread counts as one. A
// healthy tap updates the count about every two seconds.
func (t *Tap) Lost() uint64 { return t.injector.lost.Load() }

// LastBeat returns when the last heartbeat came back, or the zero time if none has.
func (t *Tap) LastBeat() time.Time {
	at, _ := t.beats.lastReturn()
	return at
}

// Healthy reports whether captured records arrive without delay. If they do not, it also
// returns the reason.
func (t *Tap) Healthy() (bool, string) {
	if p := t.problem.Load(); p != nil {
		return false, *p
	}
	return true, ""
}

// Close puts the kernel back as it was before the first Tap. Run must have
// returned.
func (t *Tap) Close() error {
	t.closeOnce.Do(func() { t.closeErr = t.close() })
	return t.closeErr
}

func (t *Tap) close() error {
	var errs []error
	add := func(err error) { errs = append(errs, err) }
	if t.injector != nil {
		switch {
		case t.cfg.Keep:
		case t.cfg.InjectOnly:
			t.finishInjection()
		default:
			t.deleteBeatEntries()
		}
		add(t.injector.close())
	}
	if t.links != nil {
		add(t.links.Close())
	}
	if t.pinger != nil {
		add(t.pinger.close())
	}
	if t.cfg.Keep {
		add(t.tun.Load().Close())
		add(t.client.Close())
		return errors.Join(errs...)
	}
	_, err := t.stopDaemons(Master, Backup)
	add(err)
	if t.guarded.Load() {
		add(t.guard.remove())
	}
	add(removeTUN(t.tun.Load()))
	err = t.saved.restore()
	add(err)
	if err == nil && t.saved.Boot != "" {
		if err := os.Remove(t.cfg.StateFile); !errors.Is(err, fs.ErrNotExist) {
			add(err)
		}
	}
	add(t.client.Close())
	return errors.Join(errs...)
}
