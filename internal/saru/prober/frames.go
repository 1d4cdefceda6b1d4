package prober

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"maps"
	"time"

	"saru/internal/daemon/gossip"
	"saru/internal/kernel/nl"
	"saru/internal/saru/probe"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
)

const (
	reportFrameKeyPurpose = "probes"
	// reportFrameLifetime is how long a frame from another director stays valid. The probes'
	// longest timeout is part of it, because the sender sends no frame while it waits for a probe's
	// reply.
	reportFrameLifetime = 3*assessInterval + probe.MaxReplyTimeout
)

var errBadReportFrame = errors.New("frame is no report on probes")

// A reportFrameTransport carries reportSets in Ethernet frames between directors that hear each
// other's heartbeats, but no gossip. A firewall that keeps clients out may keep gossip out as
// well, and the director behind it must still learn of its fault. While gossip delivers the
// reportSets, a reportFrameTransport sends nothing.
type reportFrameTransport struct {
	conn *transport.FrameConn
	reportExchange
}

// A reportFrame is an Ethernet frame in which a director asks for another's probe reports, or
// sends its own.
type reportFrame struct {
	Share int    `json:"share"`
	From  string `json:"from"`
	// Asks is the sender's challenge if the sender wants the receiver's reports.
	Asks string `json:"asks,omitempty"`
	// Answers echoes the receiver's challenge. So a replay from an earlier run is not
	// accepted.
	Answers string `json:"answers,omitempty"`
	// Bulletin is the text of the sender's reportSet.
	Bulletin string `json:"bulletin,omitempty"`

	receivedAt time.Duration
}

// A reportExchange is the part of a reportFrameTransport that needs no socket. It keeps the last
// frame of each director.
type reportExchange struct {
	shareID             int
	ownName, challenge  string
	lastFrameByDirector map[string]reportFrame
}

// receive keeps a frame if it is from a director of this share.
func (e *reportExchange) receive(now time.Duration, plain []byte, heard map[string]*bucketHistory) {
	frame := reportFrame{receivedAt: now}
	if json.Unmarshal(plain, &frame) == nil && frame.Share == e.shareID && heard[frame.From] != nil {
		e.lastFrameByDirector[frame.From] = frame
	}
}

// reportsFrom returns a director's probe reports. Its last frame counts only if it echoes this
// director's challenge, and only until gossip delivers the reports again. The frames stop then,
// so the last one would hide newer reports.
func (e *reportExchange) reportsFrom(name string, peers map[string]gossip.Peer) string {
	frame := e.lastFrameByDirector[name]
	if frame.Answers != e.challenge {
		return peers[name].ProbeResults
	}
	if !doesGossipDeliverReports(peers, name) {
		return frame.Bulletin
	}
	// The frame must not count again at gossip's next failure. Its request still holds.
	frame.Answers = ""
	e.lastFrameByDirector[name] = frame
	return peers[name].ProbeResults
}

// frameFor returns the frame to send to a director. It asks for that director's reports if
// gossip does not deliver them, and answers its request, if any. It returns nil if neither is
// needed.
func (e *reportExchange) frameFor(to string, gossips bool, own string) []byte {
	frame := reportFrame{Share: e.shareID, From: e.ownName, Answers: e.lastFrameByDirector[to].Asks, Bulletin: own}
	if !gossips {
		frame.Asks = e.challenge
	}
	if to == e.ownName || frame.Asks == "" && frame.Answers == "" {
		return nil
	}
	// Strings and a number always marshal.
	b, _ := json.Marshal(frame)
	return b
}

func openReportFrameTransport(s *settings.Share) (*reportFrameTransport, error) {
	ifi, err := nl.InterfaceByName(s.Interface)
	if err != nil {
		return nil, err
	}
	conn, err := transport.OpenFrameConn(ifi, transport.BroadcastMAC, s.Keys, reportFrameKeyPurpose)
	if err != nil {
		return nil, err
	}
	exchange := reportExchange{s.ID, s.NodeName, rand.Text(), map[string]reportFrame{}}
	return &reportFrameTransport{conn, exchange}, nil
}

// doesGossipDeliverReports reports whether gossip has a director's probe reports, if it makes any.
// Gossip drops reports that are too long for it, as those on many services in both address
// families may be. Without UDP it delivers them too late. Version 0.1.0 makes no reports and could
// not open a request for them, so a member without reports is only asked if it announces a digest.
func doesGossipDeliverReports(peers map[string]gossip.Peer, name string) bool {
	p, isMember := peers[name]
	if p.ProbeResults == "" {
		return isMember && p.ReportDigest == ""
	}
	return !p.HasFailedPing
}

// exchange reads the frames that have arrived, and sends those that are due. It returns how
// many frames did not open.
func (t *reportFrameTransport) exchange(now time.Duration, heard map[string]*bucketHistory, peers map[string]gossip.Peer, own string) (refused uint64) {
	maps.DeleteFunc(t.lastFrameByDirector, func(_ string, l reportFrame) bool { return now-l.receivedAt > reportFrameLifetime })
	refused = t.conn.ReadWaitingFrames(func(plain []byte) { t.receive(now, plain, heard) })
	for name, h := range heard {
		if b := t.frameFor(name, doesGossipDeliverReports(peers, name), own); b != nil && h.directorMAC != [6]byte{} {
			t.conn.SendFrame(b, h.directorMAC)
		}
	}
	return refused
}
