package engine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/conntable"
	"saru/internal/base/printable"
	"saru/internal/daemon/filewatch"
	"saru/internal/daemon/metrics"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

// maxQuickProcEntries is the largest table that /proc lists within seconds.
const maxQuickProcEntries = 100_000

// Status returns what "syncd status" shows. It reads counters only, and does not walk the
// mirror.
func (e *Engine) Status() api.Status {
	k := e.kernel.Stats()
	waiting, _ := e.toKernel.waitingAndDoneCounts()
	sessionFault := cmp.Or(e.peerSession.NameConflict(), e.peerSession.Trouble())
	st := api.Status{
		Node: e.nodeName, Synced: e.Synced(), IsStopping: e.isStopping.Load(), Source: k.Source, Limitations: slices.Concat(k.Limitations, source.CommonLimitations),
		DegradedReason: cmp.Or(sessionFault, k.DegradedReason, e.deferral.RepairFailure(), e.translations.describeRefusal()),
		Filter:         e.filter.Load().String(), RecordsFilteredOut: e.recordsFilteredOut.Load(),
		UptimeSeconds: time.Since(e.startedAt).Round(time.Millisecond).Seconds(),
		Connections: api.ConnectionCounts{
			InMirror: e.mirror.Len(), Tombstones: e.mirror.Tombstones(), MirrorLimit: e.mirror.Limit(),
		},
		Peers: e.listPeers(), Warnings: slices.Concat(e.startupScan.warnings(), k.Warnings, e.peerSession.Warnings()),
		Kernel: api.KernelCounts{
			RecordsCaptured: e.recordsCaptured.Load(), FoundByScan: e.entriesFoundByScan.Load(), Injected: e.recordsInjected.Load(),
			RecordsDropped: k.RecordsDropped + e.kernelErrors.Load() + e.overload.bypassDrops.Load(), Reinjected: e.entriesReinjected.Load(), DroppedMirrorFull: e.droppedMirrorFull.Load() + e.mirror.Evictions(), AwaitingInjection: waiting,
		},
		Keys:             e.peerSession.KeyFingerprints(),
		RecordsByOutcome: map[string]uint64{}, DropsByReason: map[string]uint64{},
	}
	st.IsCatchingUp = k.IsCatchingUp && sessionFault == "" && e.deferral.RepairFailure() == ""
	st.IsLoopbackBlocked = k.IsLoopbackBlocked && sessionFault == ""
	o := e.mirror.CountOwned(e.selfID)
	st.Connections.Owned = o.Active + o.Inactive + o.Templates
	st.Connections.OwnedActive = o.Active
	st.Connections.OwnedInactive = o.Inactive
	st.Connections.OwnedTemplates = o.Templates
	if e.legacyBridge != nil {
		st.Legacy = e.legacyBridge.Status()
	}
	st.Defer, st.Window = e.deferral.Counts(), e.windowStatus()
	if w := st.Connections.FullMirrorWarning(); w != "" {
		st.Warnings = append(st.Warnings, w)
	}
	st.HasFullNAT = e.translations != nil
	st.IsShedding = e.overload.isShedding.Load()
	st.HasBacklog = e.overload.hasBacklog.Load()
	if st.HasBacklog {
		st.Warnings = append(st.Warnings, "records wait for the kernel or the network for more than a second; look for a lack of CPU or bandwidth")
	}
	if k.Source == source.NameSyncThreads && st.Connections.InMirror > maxQuickProcEntries {
		st.Warnings = append(st.Warnings, "with so many connections the source daemon makes starts and repairs slow; use Linux 6.1 or newer, or the kernel module")
	}
	if skipped := e.unreadableLines.Load(); skipped != nil {
		st.Warnings = append(st.Warnings, "the kernel's connection table: "+skipped.Error())
	}
	if keys := e.restartKeys.Load(); keys != nil && len(*keys) > 0 {
		st.RestartKeys = *keys
		st.Warnings = append(st.Warnings, "syncd needs a restart for "+strings.Join(*keys, ", "))
	}
	if reason := e.reloadError.Load(); reason != nil && *reason != "" {
		st.ReloadError = *reason
		// The saru of 0.3.0 recognizes a refusal by these words.
		st.Warnings = append(st.Warnings, "the last reload was refused, and the old configuration stays in force: "+*reason)
	}
	st.FileError = e.files.Problem()
	if st.FileError != "" && st.FileError != st.ReloadError {
		st.Warnings = append(st.Warnings, "syncd cannot start again: "+st.FileError)
	}
	if s := e.services.Load(); s != nil {
		st.Connections.InKernel, st.Connections.KernelHashBuckets = s.TotalConnections, s.HashBuckets
		if w := st.Connections.CrowdedTableWarning(s.MaxHashBuckets); w != "" {
			st.Warnings = append(st.Warnings, w)
		}
	}
	shares := e.ownership.ShareCount(time.Now())
	st.Ownership = api.OwnershipStatus{ReportedBySaru: shares > 0, ShareCount: shares, PeerRecordsRejected: e.peerRecordsRejected.Load()}
	for _, s := range e.ownership.RoutedShares() {
		st.Ownership.RoutedAddresses = append(st.Ownership.RoutedAddresses, s.Addresses...)
	}
	st.UnheardPeers, st.HearsNoPeer = e.findUnheardPeers(st.Peers)
	// A peer that has returned meanwhile must not show a node that was cut off as up to date.
	st.Synced = st.Synced && e.Synced()
	st.Kernel.RecordsWithoutServer, st.Audit = e.recordsWithoutServer.Load(), e.audit.Counts()
	st.Templates.Conflicts, st.Templates.ConflictsSkipped = e.templateReplacer.conflictCounts()
	st.Sent.Datagrams, st.Sent.Records = e.peerSession.Sent()
	st.Sent.RefreshesSuppressed = e.refreshesSuppressed.Load()
	st.Sent.RefreshesSent = e.refreshesSent.Load()
	st.Sent.HalfOpenConns = e.handshakesAnnounced.Load()
	st.Sent.RefreshScanSeconds = refreshRoundTime(e.mirrorSize()).Seconds()
	for o := range e.mergeOutcomes {
		st.RecordsByOutcome[conntable.Outcome(o).String()] = e.mergeOutcomes[o].Load()
	}
	e.peerSession.Drops(func(why string, n uint64) {
		if n > 0 {
			st.DropsByReason[why] = n
		}
	})
	for why, n := range k.MalformedByReason {
		if n > 0 {
			st.DropsByReason[why] = n
		}
	}
	return st
}

// Scrape exports Status as Prometheus metrics.
func (e *Engine) Scrape(s *metrics.Sink) error {
	st := e.Status()
	st.Scrape(s)
	s.Counter("mirror_expired_total", "Connections that left the mirror at their deadline.", e.entriesExpired.Load())
	s.Counter("kernel_outrun_total", "Peers' records not injected since newer state was here.", e.supersededInjections.Load())
	e.peerSession.Drops(func(why string, n uint64) {
		s.Counter("drops_total", "Datagrams, records and streams dropped, by reason.", n, "reason", why)
	})
	for why, n := range e.kernel.Stats().MalformedByReason {
		s.Counter("drops_total", "Datagrams, records and streams dropped, by reason.", n, "reason", why)
	}
	e.legacyBridge.writeMetrics(s)
	return nil
}

// Summary returns the status in one line.
func (e *Engine) Summary() string {
	peers := e.peerSession.Peers()
	up := 0
	for i := range peers {
		if peers[i].State != "silent" {
			up++
		}
	}
	state := "joining"
	if e.Synced() {
		state = "synced"
	}
	line := fmt.Sprintf("%s, %d of %d peers up, %s", state, up, len(peers), printable.Count(e.mirror.Len(), "connection", "connections"))
	if why := cmp.Or(e.peerSession.NameConflict(), e.peerSession.Trouble()); why != "" {
		line += "; " + why
	}
	return line
}

// SendBacklog returns how many updates wait for the peers, and how many have gone out.
func (e *Engine) SendBacklog() (waiting int, done uint64) { return e.toPeers.waitingAndDoneCounts() }

// UnansweringPeersAtStart returns how many peers this node joined without, as they never answered.
func (e *Engine) UnansweringPeersAtStart() uint64 { return e.peerSession.UnverifiedPeerCount() }

// SetRestartKeys makes Status name the reloaded keys that need a restart.
func (e *Engine) SetRestartKeys(keys []string) { e.restartKeys.Store(&keys) }

// SetFileWatcher makes Status show the watcher's problem. It must be called before Run.
func (e *Engine) SetFileWatcher(w *filewatch.Watcher) { e.files = w }

// SetReloadError makes Status show why the last reload was refused. An empty reason removes that.
func (e *Engine) SetReloadError(reason string) { e.reloadError.Store(&reason) }
