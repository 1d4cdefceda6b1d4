package engine

import (
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/lease/transport"
	"saru/internal/seal"
)

// Package seal explains how a restored snapshot is detected.

func newOpener(keys *seal.Keyring, paths []*transport.Path) *seal.Opener {
	var own []*seal.Sealer
	for _, p := range paths {
		own = append(own, p.Sealer)
	}
	return seal.NewOpener(keys, transport.HeartbeatKeyPurpose, own...)
}

// stopAfterRestore makes Run fail. Nothing is handed over, since the buckets that the core remembers
// have long been another director's.
func (e *Engine) stopAfterRestore() {
	e.wasRestored.Store(true)
	e.wake()
}

// restoreReportGap is for how long a peer must send no old messages before it is reported again.
const restoreReportGap = 5 * time.Second

// handleRestoredPeer takes the clients back from a peer whose numbers have gone back, and logs the
// restore. The peer may never log it: it may be too old, or its clock may jump so far that systemd's
// watchdog kills it first.
func (e *Engine) handleRestoredPeer(p *transport.Path, d transport.Datagram) {
	for id, peer := range e.addrsByPeer {
		isSender := p.EthernetHeader == nil && peer.udpAddr == d.From || p.EthernetHeader != nil && peer.mac == d.FromMAC
		if !isSender {
			continue
		}
		isNews := e.now() >= peer.nextRestoreReportAt
		// The snapshot's lease may have let the peer announce its own MAC already.
		if isNews && e.AnswersForVIPs() && e.onVIPsTaken != nil {
			e.onVIPsTaken()
		}
		if isNews && e.rejectedPeers.logLimiter.Allow() {
			name := e.core.Name(id)
			text := name + " repeats old messages, so it was probably restored from a snapshot; unless it rejoins, restart its daemons"
			e.log.Warn(text)
			e.events.Add(eventlog.Event{Kind: eventlog.KindRestore, Subject: name, Text: text, IsTrouble: true})
		}
		peer.nextRestoreReportAt = e.now() + restoreReportGap
		e.addrsByPeer[id] = peer
	}
}
