package prober

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"time"

	"saru/internal/daemon/gossip"
	"saru/internal/kernel/nl"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
)

const (
	reportFrameKeyPurpose = "probes"
	// reportFrameLifetime is how long a frame from another director stays valid. The probes'
	// longest timeout is part of it, because the sender sends no frame while it waits for a probe's
	// reply.
	reportFrameLifetime = 3*proberules.AssessInterval + proberules.MaxReplyTimeout
)

var errBadReportFrame = errors.New("frame is no report on probes")

// A reportFrameTransport carries reportSets in Ethernet frames while gossip delivers them late or
// not at all. A firewall that keeps clients out may keep gossip out as well, and the director
// behind it must still learn of its fault.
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

// A reportExchange is the part of a reportFrameTransport that needs no socket. Reports have no
// sequence number, so it uses those that arrived last, whether in a frame or by gossip.
type reportExchange struct {
	shareID             int
	ownName, challenge  string
	lastFrameByDirector map[string]reportFrame
	// peers has gossip's members as of the last update.
	peers map[string]gossip.Peer
}

// receive keeps a frame if it is from a director of this share.
func (e *reportExchange) receive(now time.Duration, plain []byte, heard map[string]*bucketHistory) {
	frame := reportFrame{receivedAt: now}
	if json.Unmarshal(plain, &frame) == nil && frame.Share == e.shareID && heard[frame.From] != nil {
		e.lastFrameByDirector[frame.From] = frame
	}
}

// update forgets the frames that have expired, and takes gossip's current members. News from gossip
// outdates the reports of a director's last frame. That frame's request still holds.
func (e *reportExchange) update(now time.Duration, peers map[string]gossip.Peer) {
	for name, frame := range e.lastFrameByDirector {
		gossiped := gossipedReports(peers[name])
		switch {
		case now-frame.receivedAt > reportFrameLifetime:
			delete(e.lastFrameByDirector, name)
		case gossiped != "" && gossiped != gossipedReports(e.peers[name]):
			frame.Answers = ""
			e.lastFrameByDirector[name] = frame
		}
	}
	e.peers = peers
}

// reportsFrom returns a director's probe reports. Its last frame counts only if it echoes this
// director's challenge.
func (e *reportExchange) reportsFrom(name string) string {
	if frame := e.lastFrameByDirector[name]; frame.Answers == e.challenge {
		return frame.Bulletin
	}
	return gossipedReports(e.peers[name])
}

// frameFor returns the frame to send to a director. It asks for that director's reports until
// gossip delivers them and has caught up with the frames. It answers the director's request, if any.
// It returns nil if neither is needed.
func (e *reportExchange) frameFor(to, own string) []byte {
	frame := reportFrame{Share: e.shareID, From: e.ownName, Answers: e.lastFrameByDirector[to].Asks, Bulletin: own}
	isGossipBehind := e.reportsFrom(to) != gossipedReports(e.peers[to])
	if isGossipBehind || !doesGossipDeliverReports(e.peers, to) {
		frame.Asks = e.challenge
	}
	isNeeded := frame.Asks != "" || frame.Answers != ""
	if to == e.ownName || !isNeeded {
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
	exchange := reportExchange{shareID: s.ID, ownName: s.NodeName, challenge: rand.Text(), lastFrameByDirector: map[string]reportFrame{}}
	return &reportFrameTransport{conn, exchange}, nil
}

// doesGossipDeliverReports reports whether gossip has a director's probe reports, if it makes any.
// Without UDP it delivers them too late.
func doesGossipDeliverReports(peers map[string]gossip.Peer, name string) bool {
	p, isMember := peers[name]
	// Gossip drops reports that are too long for it, as those on many services in both address
	// families may be. Version 0.1.0 announces neither reports nor a digest, and ignores requests.
	hasDroppedReports := p.ProbeResults == "" && p.ReportDigest != ""
	return isMember && !p.HasFailedPing && !hasDroppedReports
}

// exchange reads the frames that have arrived, and sends those that are due. It returns how
// many frames did not open.
func (t *reportFrameTransport) exchange(now time.Duration, heard map[string]*bucketHistory, peers map[string]gossip.Peer, own string) (refused uint64) {
	t.update(now, peers)
	refused = t.conn.ReadWaitingFrames(func(plain []byte) { t.receive(now, plain, heard) })
	for name, h := range heard {
		if b := t.frameFor(name, own); b != nil && h.directorMAC != [6]byte{} {
			t.conn.FollowOwnMAC()
			t.conn.SendFrame(b, h.directorMAC)
		}
	}
	return refused
}
