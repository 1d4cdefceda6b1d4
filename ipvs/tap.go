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
	"saru/internal/kernel/nl"
	"saru/syncproto/kernelsync"
)

// syncMulticastGroup is the tap's multicast group, the kernel's default. It is in
// 224.0.0.0/24, so routes do not affect it.
var syncMulticastGroup = netip.AddrFrom4([4]byte{224, 0, 0, 81})

// A Tap captures the kernel's reports of IPVS connections, and injects connections. It does
// both by talking to the kernel's sync threads on private interfaces. Its methods are safe for
// concurrent use.
type Tap struct {
	log    *slog.Logger
	cfg    Config
	client *Client
	tun    atomic.Pointer[os.File]
	// tunReplaced is signalled when tun has been replaced.
	tunReplaced      chan struct{}
	linkConn         *nl.Conn
	guard            tapGuard
	injector         *injector
	beatPinger       *beatPinger
	originalSettings savedSettings
	// pinServersRequests carries the calls of PinServers, each with a channel for its result.
	pinServersRequests chan chan error
	beats              *beatState
	readyCh            chan struct{}
	readyOnce          sync.Once

	// mu guards the next three fields.
	mu            sync.Mutex
	captureCounts Captured
	// brokenSysctls and brokenThreads describe the state that cannot be restored.
	brokenSysctls, brokenThreads []string

	injectedRecords, injectedDeletions, unencodableConns atomic.Uint64
	// refreshPeriod is the kernel's refresh period, in nanoseconds.
	refreshPeriod    atomic.Int64
	isGuardInstalled atomic.Bool
	// hasTriedGuard is set after the first attempt to install the nftables guard, so that a
	// lasting failure is logged once. Only the goroutine that installs the guard uses it.
	hasTriedGuard bool
	// beatsExpectedSince is the last time at which no tap beat could come back, for lack of a
	// virtual service. Silence counts from then on. Only watchHealth uses it.
	beatsExpectedSince time.Time
	// refreshPeriodMu is held while refreshPeriod and its sysctl change.
	refreshPeriodMu sync.Mutex
	// degradedReason is the reason why Healthy is false, or nil.
	degradedReason atomic.Pointer[string]
	closeOnce      sync.Once
	closeErr       error
}

// Captured counts what the Tap has read from the kernel's master sync thread.
type Captured struct {
	// Records counts the records passed to OnRecord.
	Records uint64
	// Beats counts the tap beats, the Tap's own test records, that the kernel reported back.
	Beats uint64
	// Other counts the packets on the interface that are no sync messages.
	Other uint64
	// Decoded has the decoder's counters, which include the tap beats.
	Decoded kernelsync.Counts
}

// Stats are a Tap's counters since OpenTap.
type Stats struct {
	Captured
	// CaptureDrops counts the datagrams that were dropped because the Tap read too slowly.
	CaptureDrops uint64
	// Injected counts the injected records, without tap beats.
	Injected uint64
	// Deleted counts the injected records that were deletions.
	Deleted uint64
	// Unencodable counts the connections that no sync message can carry.
	Unencodable uint64
	// InjectDrops counts the datagrams lost on the way to the backup thread.
	InjectDrops uint64
	// LoopbackBlocked reports whether injection is stuck because its datagrams do not arrive over lo.
	LoopbackBlocked bool
	// BeatDelay is how long the kernel took to report the last tap beat, from its packet to
	// its record.
	BeatDelay time.Duration
	// Guarded reports whether nftables keeps other processes off the tap.
	Guarded bool
	// Refresh is how often the kernel reports an active connection again.
	Refresh time.Duration
}

// OpenTap prepares the kernel and starts its sync threads. It fails without IPVS, or if
// another Tap or another program's sync threads are running. The error then names the remedy,
// and the kernel is left unchanged. Call Run to capture, and Close after Run has returned to
// restore the kernel.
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
		guard:              tapGuard{iface: cfg.Interface, injectPort: cfg.InjectPort, isBehindIPVS: cfg.InjectOnly},
		beats:              newBeatState(cfg.BeatRate, maxRefreshPeriod),
		tunReplaced:        make(chan struct{}, 1),
		pinServersRequests: make(chan chan error),
		readyCh:            make(chan struct{}),
	}
	if err := t.open(); err != nil {
		return nil, err
	}
	return t, nil
}

// open takes the TUN interface, sets the sysctls, installs the guard and starts the sync
// threads. It undoes all that on failure.
func (t *Tap) open() (err error) {
	if err := t.checkNoForeignThreads(); err != nil {
		return errors.Join(err, t.client.Close())
	}
	// Only one process can attach to the interface. Once that succeeds no other Tap runs, so
	// the sync threads and the state file of an earlier one may be taken over.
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
	if err := t.takeOverFromEarlierTap(); err != nil {
		return err
	}
	if err := checkLoopbackUp(); err != nil {
		return err
	}
	if t.linkConn, err = nl.Dial(); err != nil {
		return err
	}
	if err := (sysctlResource{t}).Restore(); err != nil {
		return fmt.Errorf("set sysctl: %w", err)
	}
	// The tap also works without the guard.
	_ = t.installGuard()
	if err := (syncThreadsResource{t}).Restore(); err != nil {
		return err
	}
	if t.injector, err = newInjector(t.cfg.InjectPort, t.cfg.InjectID); err != nil {
		return err
	}
	if t.cfg.InjectOnly {
		// The guard must have its final form before the first connection is injected.
		// watchInjection reports a failure that lasts.
		_ = t.checkInjection(context.Background())
	}
	t.beatPinger, err = newBeatPinger()
	return err
}

// takeOverFromEarlierTap takes over from an earlier Tap. It stops that Tap's threads, and keeps its
// record of the original settings. If there is no record, it saves the current
// settings.
func (t *Tap) takeOverFromEarlierTap() error {
	now, err := newSavedSettings()
	if err != nil {
		return err
	}
	saved, found, err := loadSavedSettings(t.cfg.StateFile, now)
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
	if err := saved.addCurrentValues(t.cfg.requiredSysctls()); err != nil {
		return err
	}
	if !found || len(saved.Sysctls) > had {
		if err := saved.store(t.cfg.StateFile); err != nil {
			return fmt.Errorf("%w; make room, or name a writable place", err)
		}
	}
	t.originalSettings = saved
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
	if err != nil && (t.isGuardInstalled.Load() || !t.hasTriedGuard) {
		t.log.Warn("other local processes can reach the tap, nftables cannot guard it", "err", err)
	}
	t.isGuardInstalled.Store(err == nil)
	t.hasTriedGuard = true
	return err
}

// Run captures until ctx ends.
func (t *Tap) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return t.newReconciler().Run(ctx) })
	g.Go(func() error { t.servePinRequests(ctx); return nil })
	if t.cfg.InjectOnly {
		t.watchInjection(ctx)
		return g.Wait()
	}
	g.Go(func() error { return t.capture(ctx) })
	g.Go(func() error { t.runBeats(ctx); return nil })
	g.Go(func() error { t.watchHealth(ctx); return nil })
	return g.Wait()
}

// Ready is closed when the kernel has reported the first tap beat, or when it is clear that it
// will report none for now. Healthy then gives the reason.
func (t *Tap) Ready() <-chan struct{} { return t.readyCh }

func (t *Tap) markReady() { t.readyOnce.Do(func() { close(t.readyCh) }) }

func (t *Tap) String() string { return "kernel tap" }

// capture reads records from the TUN interface until ctx ends. If the interface is deleted,
// capture waits until it has been created again, and goes on.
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
	from := netip.AddrPortFrom(syncMulticastGroup, t.cfg.CapturePort)
	// Only this goroutine writes t.captureCounts, so it may read without the lock.
	c := t.captureCounts
	dec := kernelsync.Decoder{SyncID: t.cfg.CaptureID, Counts: c.Decoded}
	onRecord := func(conn *conntable.Connection) {
		if IsBeat(conn) {
			c.Beats++
			t.beats.noteBeatReported(beatIndex(conn), time.Now())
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
		t.captureCounts = c
		t.mu.Unlock()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Settle waits until the kernel has processed all earlier calls of Inject and
// Delete, or ctx ends. It fails after 5 s. It blocks injection, and reads the table
// of all UDP sockets. So call it after a bulk transfer, not for each record.
func (t *Tap) Settle(ctx context.Context) error { return t.injector.waitUntilProcessed(ctx) }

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
	t.injectedRecords.Add(uint64(sent))
	t.unencodableConns.Add(uint64(unencodable))
	return err
}

// Delete makes the kernel drop c within about two seconds, if Dest matches the
// entry's. Traffic meanwhile keeps the entry alive, with a shorter timeout, so the
// caller must check that it is gone.
func (t *Tap) Delete(c conntable.Connection) error { return t.DeleteAll([]conntable.Connection{c}) }

// DeleteAll is Delete for many connections, which share their datagrams. It overwrites conns.
func (t *Tap) DeleteAll(conns []conntable.Connection) error {
	for i := range conns {
		conns[i] = deletionRecord(&conns[i])
	}
	sent, unencodable, err := t.injector.inject(conns)
	t.injectedRecords.Add(uint64(sent))
	t.injectedDeletions.Add(uint64(sent))
	t.unencodableConns.Add(uint64(unencodable))
	return err
}

// Stats returns the counters.
func (t *Tap) Stats() Stats {
	t.mu.Lock()
	s := Stats{Captured: t.captureCounts}
	t.mu.Unlock()
	s.Injected = t.injectedRecords.Load()
	s.Deleted = t.injectedDeletions.Load()
	s.Unencodable = t.unencodableConns.Load()
	s.Guarded, s.Refresh = t.isGuardInstalled.Load(), time.Duration(t.refreshPeriod.Load())
	_, s.BeatDelay = t.beats.lastReport()
	s.InjectDrops = t.Lost()
	s.LoopbackBlocked = t.injector.isBlockedOnLoopback()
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
func (t *Tap) Lost() uint64 { return t.injector.lostDatagrams.Load() }

// LastBeat returns when the kernel last reported a tap beat, or the zero time if it never has.
func (t *Tap) LastBeat() time.Time {
	at, _ := t.beats.lastReport()
	return at
}

// Healthy reports whether captured records arrive without delay. If they do not, it also
// returns the reason.
func (t *Tap) Healthy() (bool, string) {
	if p := t.degradedReason.Load(); p != nil {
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
	if t.linkConn != nil {
		add(t.linkConn.Close())
	}
	if t.beatPinger != nil {
		add(t.beatPinger.close())
	}
	if t.cfg.Keep {
		add(t.tun.Load().Close())
		add(t.client.Close())
		return errors.Join(errs...)
	}
	_, err := t.stopDaemons(Master, Backup)
	add(err)
	if t.isGuardInstalled.Load() {
		add(t.guard.remove())
	}
	add(removeTUN(t.tun.Load()))
	err = t.originalSettings.restore()
	add(err)
	if err == nil && t.originalSettings.BootID != "" {
		if err := os.Remove(t.cfg.StateFile); !errors.Is(err, fs.ErrNotExist) {
			add(err)
		}
	}
	add(t.client.Close())
	return errors.Join(errs...)
}
