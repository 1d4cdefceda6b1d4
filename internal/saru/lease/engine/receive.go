package engine

import (
	"bytes"
	"cmp"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/lease/transport"
	"saru/internal/seal"
	"saru/membership"
)

// receive decrypts and decodes one datagram, and passes the message to the protocol's state
// machine.
func (e *Engine) receive(p *transport.Path, d transport.Datagram) {
	plain, boot, _, err := e.opener.OpenFrom(e.plaintextBuf[:0], d.Sealed, rateLimitKey(p, d))
	if err != nil {
		e.handleRefusal(p, d, err)
		return
	}
	e.plaintextBuf = plain
	m, err := e.decoder.Decode(plain)
	switch {
	case errors.Is(err, membership.ErrVersion):
		e.dropCountByError[err]++
		e.core.NoteUnknownVersion(e.now(), m)
		return
	case err != nil:
		e.dropCountByError[err]++
		return
	}
	if p.EthernetHeader != nil && e.isForOtherShareOfProcess(m) {
		p.IgnoreSender(boot)
		return
	}
	if !e.isForThisShare(m) {
		if e.noteOtherCluster(p, d) {
			return
		}
		// Only a heartbeat has its sender's name.
		if hb, is := m.(*membership.Heartbeat); is {
			e.rejectSender(p, d, hb.Name, reasonOtherCluster)
		}
	} else if e.isFromDuplicateName(m) {
		e.rejectSender(p, d, "", reasonDuplicateName)
	} else if d.From.IsValid() {
		e.recordPeerAddr(membership.SenderOf(m), d.From)
	} else if p.EthernetHeader != nil {
		e.recordPeerMAC(membership.SenderOf(m), d.FromMAC[:])
	}
	now := e.now()
	if hb, is := m.(*membership.Heartbeat); is && hb.From != e.nodeID && e.isForThisShare(m) {
		e.revoker.notePeerHeartbeat(now, hb)
		e.notePeerMACs(hb)
	}
	if p.IsFlooded(d) {
		e.lastFloodedFrameAt = now
		e.core.NoteFrame(now, m)
	} else if p.EthernetHeader != nil {
		e.core.NoteUnicastFrame(now, m)
	}
	e.core.Receive(now, m)
}

// rateLimitKey returns the address by which unknown senders are rate-limited. For a frame
// it is the source MAC, padded to an IPv6 address that no host has.
func rateLimitKey(p *transport.Path, d transport.Datagram) netip.Addr {
	if p.EthernetHeader == nil {
		return d.From.Addr()
	}
	var a [16]byte
	copy(a[:], d.FromMAC[:])
	return netip.AddrFrom16(a)
}

// isForThisShare reports whether m belongs to our cluster and share.
func (e *Engine) isForThisShare(m membership.Message) bool {
	cluster, share := membership.ShareOf(m)
	return cluster == e.clusterID && share == e.shareID
}

// isForOtherShareOfProcess reports whether m belongs to another share of this process.
func (e *Engine) isForOtherShareOfProcess(m membership.Message) bool {
	cluster, share := membership.ShareOf(m)
	return cluster == e.clusterID && share != e.shareID && slices.Contains(e.allShareIDs, share)
}

// isFromDuplicateName reports whether m comes from another machine with this node's name.
func (e *Engine) isFromDuplicateName(m membership.Message) bool {
	hb, is := m.(*membership.Heartbeat)
	return is && hb.From == e.nodeID && hb.Host != e.hostID
}

// handleRefusal counts a datagram that did not open, and acts on the reason.
func (e *Engine) handleRefusal(p *transport.Path, d transport.Datagram, why error) {
	p.MessagesRefused++
	e.dropCountByError[why]++
	switch why {
	case seal.ErrReplay:
		if proof := e.opener.ProofOfRestore(d.Sealed); proof != nil {
			p.SendBack(proof, d)
			e.handleRestoredPeer(p, d)
		} else if p.IsFlooded(d) {
			e.duplicateFrameCount++
		}
	case seal.ErrRestored:
		e.stopAfterRestore()
	case seal.ErrUnknownKey:
		if !e.noteOtherCluster(p, d) {
			e.rejectSender(p, d, "", reasonOtherKey)
		}
	}
}

// noteOtherCluster reports whether a foreign heartbeat may be that of an unrelated cluster on this
// LAN: it was sent to everybody, and not from an address in cluster.join. That is no fault. It
// only makes package foreign ask whether another host answers for the virtual addresses.
func (e *Engine) noteOtherCluster(p *transport.Path, d transport.Datagram) bool {
	isBroadcast := p.EthernetHeader != nil && bytes.Equal(d.ToMAC[:], transport.BroadcastMAC)
	isUnlisted := p.IsMulticast && !slices.ContainsFunc(e.seedAddrs, func(seed netip.AddrPort) bool { return seed.Addr() == d.From.Addr() })
	if !isBroadcast && !isUnlisted {
		return false
	}
	e.hearsOtherClusterUntil = e.now() + rejectedSenderLifetime
	return true
}

// rejectSender records and logs a sender with another key, of another cluster or share, or
// with this node's name. If its frame went to the shared MAC, the sender serves our virtual
// addresses, so that also counts as an address conflict. A duplicate name does not: the
// protocol resolves that by itself.
func (e *Engine) rejectSender(p *transport.Path, d transport.Datagram, name string, why fault.RejectionReason) {
	now := e.now()
	source := d.From.Addr().String()
	frame := p != nil && p.EthernetHeader != nil
	if frame {
		if !p.IsFlooded(d) {
			// The frame went to the MAC of another share on this LAN.
			return
		}
		if why != reasonDuplicateName {
			e.noteAddressConflict(now)
		}
		source = net.HardwareAddr(d.FromMAC[:]).String()
	}
	peer := e.rejectedPeers.add(now, frame, source, name, why)
	if peer == nil {
		return
	}
	if !e.rejectedPeers.logLimiter.Allow() {
		e.rejectedPeers.unreportedMessages++
		return
	}
	e.log.Warn("rejecting heartbeats", "from", source, "name", name, "why", string(why))
	e.events.Add(eventlog.Event{Kind: eventlog.KindForeignHost, Subject: cmp.Or(peer.Name, peer.SourceAddr), Text: peer.Text()})
}

// noteAddressConflict reports to the core that a host without our key seems to serve the
// share. A joining director then waits. Any host on the LAN can fake a conflict, so a conflict
// only delays a start.
func (e *Engine) noteAddressConflict(now time.Duration) {
	if now < startupConflictWindow {
		e.core.NoteAddressConflict(now)
		return
	}
	e.lateAddressConflicts++
	if e.lateAddressConflicts == 1 && e.core.State() == membership.Joining && !e.firstJoin.isOn {
		e.log.Warn("a host without the cluster key seems to serve the share; joining anyway", "waited", startupConflictWindow)
	}
}
