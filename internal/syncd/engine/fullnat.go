package engine

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/kernel/conntrack"
	"saru/internal/syncd/source"
)

// Under full NAT, IPVS translates a connection's destination, and connection tracking its source.
// A record then has that source too, and each director has a tracking entry beside the one of IPVS.
// The kernel removes the former together with the latter (ip_vs_conn_drop_conntrack).

const (
	// maxWriteAttempts allows for an old entry with each of a translation's two tuples.
	maxWriteAttempts = 3
	// maxLostTranslations bounds the keys that wait for a repair. Beyond it, the mirror is searched.
	maxLostTranslations = 1 << 12
	// translationRepairInterval is the pause between two repairs. Each reads the services.
	translationRepairInterval = 50 * time.Millisecond
	// translationRetryInterval is the pause after the kernel has refused a translation.
	translationRetryInterval = 5 * time.Second
)

// translations is the state of full NAT.
type translations struct {
	table       *conntrack.Table
	needsRepair chan struct{}
	// repairMu is held during a repair, so that a planned move can wait for it.
	repairMu sync.Mutex

	mu           sync.Mutex
	lostKeys     []conntable.Key
	mayBeAllLost bool
	refusal      error
	refusedAt    time.Time
}

// MirrorTranslations makes the engine mirror the sources of full NAT. Call it before the kernel reports.
func (e *Engine) MirrorTranslations(table *conntrack.Table) {
	e.translations = &translations{table: table, needsRepair: make(chan struct{}, 1)}
}

func tupleOf(k *conntable.Key) conntrack.Tuple {
	return conntrack.Tuple{Protocol: k.Protocol, From: k.Client, To: k.Virtual}
}

// readSource sets the Source and FlagEvictable of a connection that the local kernel has reported.
// t may be nil.
func (t *translations) readSource(c *conntable.Connection) {
	if t == nil {
		return
	}
	entry, isFound := t.findEntry(c)
	c.Source = entry.Reply.To
	c.Flags &^= conntable.FlagEvictable
	if isFound && c.Protocol == source.TCP && entry.Status&conntrack.StatusAssured == 0 {
		c.Flags |= conntable.FlagEvictable
	}
}

// isNoLongerEvictable reports whether this director has announced r as evictable, and the translation
// has since become assured or has gone. IPVS reports neither.
func (e *Engine) isNoLongerEvictable(r *conntable.Record) bool {
	if e.translations == nil || r.Flags&conntable.FlagEvictable == 0 || !e.isFromLocalKernel(r) {
		return false
	}
	entry, isFound := e.translations.findEntry(&r.Connection)
	return !isFound || entry.Status&conntrack.StatusAssured != 0
}

// hasMissedSource reports whether r lacks a source that the kernel has. A first packet is reported
// some microseconds before it gets its source. t may be nil.
func (t *translations) hasMissedSource(r *conntable.Record) bool {
	return t != nil && !r.Source.IsValid() && t.findSource(&r.Connection).IsValid()
}

func (t *translations) findSource(c *conntable.Connection) netip.AddrPort {
	entry, _ := t.findEntry(c)
	return entry.Reply.To
}

// findEntry returns the entry that translates the source of c, or a zero one.
func (t *translations) findEntry(c *conntable.Connection) (_ conntrack.Entry, isFound bool) {
	if c.Template || c.Flags&conntable.FlagFwdMask != conntable.FlagFwdMasq || c.Protocol != source.TCP && c.Protocol != source.UDP {
		return conntrack.Entry{}, false
	}
	entry, err := t.table.Find(tupleOf(&c.Key))
	if err != nil || entry.Status&conntrack.StatusSourceNAT == 0 || entry.Reply.From != c.Dest {
		return conntrack.Entry{}, false
	}
	return entry, true
}

// injectTranslation gives the kernel the translation of r, or removes one that r's flow has lost.
func (e *Engine) injectTranslation(r *conntable.Record) {
	t := e.translations
	if t == nil {
		return
	}
	if !r.Source.IsValid() {
		if e.isServedElsewhere(&r.Key) && t.findSource(&r.Connection).IsValid() {
			_ = t.table.Delete(tupleOf(&r.Key)) // It fails if the entry has just gone.
		}
		return
	}
	if err := e.writeTranslation(r); err != nil {
		e.kernelErrors.Add(1)
		t.noteRefusal(err)
		t.noteLoss(r.Key)
	}
}

func (e *Engine) writeTranslation(r *conntable.Record) (err error) {
	table := e.translations.table
	want := conntrack.Entry{
		Original: tupleOf(&r.Key),
		Reply:    conntrack.Tuple{Protocol: r.Protocol, From: r.Dest, To: r.Source},
		// In this state the packets of a handshake or of a close are translated too.
		TCPState: conntrack.TCPEstablished,
		Timeout:  r.Remaining + deadlineTolerance,
	}
	if hasEnded(&r.Connection) {
		want.TCPState = conntrack.TCPTimeWait
	}
	// A copy must not take room that its original would give up.
	isOpenTCP := r.Protocol == source.TCP && r.State != source.TCPSynRecv && !hasEnded(&r.Connection)
	if isOpenTCP && r.Flags&conntable.FlagEvictable == 0 {
		want.Status = conntrack.StatusAssured
	}
	for range maxWriteAttempts {
		if err = table.CreateSourceNAT(&want); !errors.Is(err, unix.EEXIST) {
			return err
		}
		switch holder, findErr := table.Find(want.Reply); {
		case findErr != nil:
			// The client has used its port again. The next attempt shows whether the deletion failed.
			_ = table.Delete(want.Original)
		case holder.Original == want.Original:
			want.Status |= holder.Status
			if table.Update(&want) == nil {
				return nil
			}
		case e.keepsSource(holder, r):
			return nil
		default:
			_ = table.Delete(want.Reply)
		}
	}
	return err
}

// keepsSource reports whether holder has a better claim to its source than r. Connection tracking
// frees the port of an idle flow sooner than IPVS forgets the flow, so two records can have one source.
// The server's replies are for the client that used it last.
func (e *Engine) keepsSource(holder conntrack.Entry, r *conntable.Record) bool {
	var rival conntable.Record
	if !e.lookUpTranslation(holder, &rival) {
		// The holder may be a connection that the kernel has not reported yet.
		return holder.Status&conntrack.StatusSourceNAT != 0 && e.isServedHere(r)
	}
	now := e.clock.Now()
	return lastUseClock(now, &rival) > lastUseClock(now, r)
}

// lookUpTranslation copies the live record that has the translation of entry to r.
func (e *Engine) lookUpTranslation(entry conntrack.Entry, r *conntable.Record) (isFound bool) {
	key := conntable.Key{Protocol: entry.Original.Protocol, Client: entry.Original.From, Virtual: entry.Original.To}
	return e.mirror.Lookup(key, r) && !r.Deleted && r.Dest == entry.Reply.From && r.Source == entry.Reply.To
}

// needsTranslation reports whether this director must have r's translation for a failover. Where the
// connection is served, the kernel is right.
func (e *Engine) needsTranslation(r *conntable.Record) bool {
	isOpen := !r.Deleted && r.Remaining > nearExpiry && !hasEnded(&r.Connection)
	return r.Source.IsValid() && isOpen && !e.isServedHere(r)
}

// watchTranslations notes the translations that leave the kernel too early, until ctx ends. An operator
// may flush them, and a former owner's may time out. IPVS also removes a new translation when the old
// entry of the client's port expires.
func (e *Engine) watchTranslations(ctx context.Context) error {
	var r conntable.Record
	return e.translations.table.WatchRemovals(ctx, func(entry conntrack.Entry) {
		switch {
		case !e.lookUpTranslation(entry, &r):
		case e.needsTranslation(&r):
			e.translations.noteLoss(r.Key)
		case entry.Status&conntrack.StatusAssured != 0 && (entry.Timeout > 0 || isEstablishedTCP(&r)):
			// The flow is alive. If IPVS was flushed, a new version would keep resolveExpiries from restoring it.
		case e.mayLoseSource(&r):
			e.announceLostSource(&r)
		}
	}, e.translations.noteUnknownLoss)
}

// isEstablishedTCP reports whether r's translation, once assured, lasts as long as its entry in IPVS.
// saru sets the timeouts so.
func isEstablishedTCP(r *conntable.Record) bool {
	return r.Protocol == source.TCP && r.State == source.TCPEstablished
}

// mayLoseSource reports whether r is a connection of this director that would outlast its translation.
func (e *Engine) mayLoseSource(r *conntable.Record) bool {
	return r.Source.IsValid() && !r.Deleted && r.Remaining > nearExpiry && e.isServedHere(r)
}

// announceLostSource makes the peers' copies of a translation go with the original. Connection tracking
// forgets an idle UDP flow or a closed connection long before IPVS does, and a full table evicts
// handshakes. A standby that kept them all would have no room for the open connections.
func (e *Engine) announceLostSource(r *conntable.Record) {
	e.translations.readSource(&r.Connection)
	e.announceRefresh(r, e.clock.Now())
}

func (e *Engine) runTranslationRepair(ctx context.Context) error {
	for task.Await(ctx, e.translations.needsRepair) {
		if e.translations.describeRefusal() != "" {
			task.Pause(ctx, translationRetryInterval)
		}
		e.requeueLostTranslations()
		task.Pause(ctx, translationRepairInterval)
	}
	return nil
}

// requeueLostTranslations injects whole records again. A translation without its entry in IPVS could
// outlast its real server, and then block the client's next flow.
func (e *Engine) requeueLostTranslations() {
	t := e.translations
	t.repairMu.Lock()
	defer t.repairMu.Unlock()
	keys, mayBeAllLost := t.takeLosses()
	if len(keys) == 0 && !mayBeAllLost {
		return
	}
	// The deletion of a real server removes its translations too.
	e.readServices()
	requeue := func(r *conntable.Record) bool {
		// A flush of IPVS also loses events, and must cost no connection its source. The audit finds the
		// evicted handshakes among the established connections.
		mayBeOutdated := mayBeAllLost && !isEstablishedTCP(r) && e.mayLoseSource(r)
		if e.needsTranslation(r) && t.findSource(&r.Connection) != r.Source {
			e.restoreToKernel(r)
		} else if mayBeOutdated && t.findSource(&r.Connection) != r.Source {
			e.announceLostSource(r)
		}
		return true
	}
	if mayBeAllLost {
		e.mirror.Each(requeue)
		return
	}
	var r conntable.Record
	for _, key := range keys {
		if e.mirror.Lookup(key, &r) {
			requeue(&r)
		}
	}
}

// awaitTranslations waits until the translations are back that the last injections have removed.
func (e *Engine) awaitTranslations(ctx context.Context) error {
	if e.translations == nil {
		return nil
	}
	// A replaced entry of IPVS expires by a timer.
	task.Pause(ctx, 2*maxJiffy)
	e.requeueLostTranslations()
	return e.toKernel.waitFlushed(ctx)
}

func (t *translations) noteLoss(key conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.lostKeys) < maxLostTranslations {
		t.lostKeys = append(t.lostKeys, key)
	} else {
		t.mayBeAllLost = true
	}
	task.Wake(t.needsRepair)
}

func (t *translations) noteUnknownLoss() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayBeAllLost = true
	task.Wake(t.needsRepair)
}

func (t *translations) takeLosses() (keys []conntable.Key, mayBeAllLost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	keys, mayBeAllLost = t.lostKeys, t.mayBeAllLost
	t.lostKeys = nil
	t.mayBeAllLost = false
	return keys, mayBeAllLost
}

func (t *translations) noteRefusal(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refusal = err
	t.refusedAt = time.Now()
}

// describeRefusal returns why the kernel refuses translations, or "". t may be nil.
func (t *translations) describeRefusal() string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case time.Since(t.refusedAt) > 2*translationRetryInterval:
		return ""
	case errors.Is(t.refusal, unix.ENOMEM):
		return "connection tracking has no room for the translations of full NAT; raise net.netfilter.nf_conntrack_max"
	}
	return "connection tracking refuses the translations of full NAT: " + t.refusal.Error()
}
