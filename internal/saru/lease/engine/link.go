package engine

import (
	"bytes"
	"net"
	"slices"
	"time"
)

// A LinkChecker sends the requests that show whether this director's own link works (rule H10 of
// docs/internals/protocol.md). *arp.Port is one. Its methods run in the engine's turn, so
// that load cannot delay a reply on which the lease depends.
type LinkChecker interface {
	// FDs returns the descriptors that are readable when ReadReply has work.
	FDs() []int
	// Ask reports whether a reply has just been read that counts for this request.
	Ask(tick time.Duration) bool
	// SendHeldRequest sends the request that Ask has put off until the next tick, if any.
	SendHeldRequest()
	// ReadReply reports whether the router or a client has answered, and whether another host has that is
	// no director.
	ReadReply(isDirector func(mac [6]byte) bool) (isAnswered, hasNeighbourAnswered bool)
}

func (e *Engine) readLinkReply(readable *readableFDs) {
	if !slices.ContainsFunc(e.linkFDs, readable.has) {
		return
	}
	isAnswered, hasNeighbourAnswered := e.linkChecker.ReadReply(e.isDirectorMAC)
	if hasNeighbourAnswered {
		e.core.NoteNeighbourReply(e.now())
	}
	if isAnswered {
		e.core.NoteLinkReply(e.now())
		e.performActions()
	}
}

// HasPoorLink reports whether this director's own link loses or delays packets. It never blocks.
func (e *Engine) HasPoorLink() bool { return e.hasPoorLink.Load() }

// HearsNothing reports whether this director's own link is silent. It never blocks.
func (e *Engine) HearsNothing() bool { return e.hearsNothing.Load() }

// hasPeerWithMAC reports whether some node's frames have come from mac.
func (e *Engine) hasPeerWithMAC(mac [6]byte) bool {
	for _, peer := range e.addrsByPeer {
		if peer.mac == mac {
			return true
		}
	}
	return false
}

// minDefencePause keeps two owners from answering each other at the network's speed, until the next
// heartbeat ends their conflict. The repetitions of an announcement answer the claims in between.
const minDefencePause = 50 * time.Millisecond

// DefendVIPs announces the virtual addresses again if this director answers for them, and a
// director that it hears has claimed one with mac. Such a director has been deaf since its start,
// and would draw the clients away. So would one that was just restored. DefendVIPs never blocks.
func (e *Engine) DefendVIPs(mac net.HardwareAddr) {
	e.tryQueueCall(func(now time.Duration) {
		if !e.AnswersForVIPs() || e.onVIPsTaken == nil || now < e.nextDefenceAt {
			return
		}
		for _, m := range e.core.Snapshot(now).Members[1:] {
			isRestored := now < e.addrsByPeer[m.Node].nextRestoreReportAt
			if (m.Heard || isRestored) && bytes.Equal(m.MACs.Clients[:], mac) {
				e.nextDefenceAt = now + minDefencePause
				e.onVIPsTaken()
			}
		}
	})
}
