package engine

import (
	"context"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// abandonedServerTimeout is how long all directors must lack a real server before syncd ends
// its connections. By then, a peer that has added the server again has published that.
const abandonedServerTimeout = 3 * servicesPollInterval

// noteAbandonedServers finds the real servers that no director has any more. The caller holds
// e.serviceWatch.mu. While earlier ones still wait, it leaves them for the next reading.
func (e *Engine) noteAbandonedServers() {
	if len(e.serviceWatch.deletedServers) == 0 || len(e.serviceWatch.abandonedServers) > 0 {
		return
	}
	// Legacy directors do not publish their services.
	now, unsure := time.Now(), e.speaksLegacy() || e.mayBeMissingPeer()
	abandoned := map[source.Target]bool{}
	for t, d := range e.serviceWatch.deletedServers {
		switch {
		case unsure || e.peerSession.PeerMayHaveService(d.serviceItemName):
			e.serviceWatch.deletedServers[t] = deletedServer{d.serviceItemName, now}
		case now.Sub(d.lastSeenAt) >= abandonedServerTimeout:
			abandoned[t] = true
			delete(e.serviceWatch.deletedServers, t)
		}
	}
	if len(abandoned) > 0 {
		e.serviceWatch.abandonedServers <- abandoned
	}
}

// endAbandonedConns ends the connections of abandoned real servers, until ctx ends. They would
// otherwise return with their server, and count as its load until their timeout. Routed connections
// do return (routed.go).
func (e *Engine) endAbandonedConns(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case abandoned := <-e.serviceWatch.abandonedServers:
			e.endConnsOf(ctx, abandoned)
		}
	}
}

func (e *Engine) endConnsOf(ctx context.Context, abandoned map[source.Target]bool) {
	// An address rules out most records, and costs far less than the search for their service.
	addrs := map[netip.Addr]bool{}
	for t := range abandoned {
		addrs[t.Dest.Addr()] = true
	}
	a, ends := e.newPacedAnnouncement(ctx), 0
	e.forEachRecord(func(r *conntable.Record) bool {
		if r.Deleted || !addrs[r.Dest.Addr()] || e.isRouted(&r.Key) || !e.isResponsibleFor(r) {
			return true
		}
		t, isDeleted := e.realServers.Load().deletedTargetOf(r)
		if !isDeleted || !abandoned[t] {
			return true
		}
		e.announceEnd(r)
		ends++
		a.announcedInStep++
		return ends%auditWalkBatchSize != 0 || a.awaitNextChunk(ctx) == nil
	})
	if ends > 0 {
		e.log.Info("ended the connections of real servers that no director has", "real_servers", len(abandoned), "connections", ends)
	}
}
