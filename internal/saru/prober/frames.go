package prober

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"maps"
	"time"

	"saru/internal/gossip"
	"saru/internal/nl"
	"saru/internal/saru/probe"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
)

const (
	framePurpose = "probes"
	// frameLifetime is how long a received request or reportSet counts. The probes' timeout is
	// added to it, because the sender may be waiting for a probe's reply.
	frameLifetime = 3 * evaluateInterval
)

var errBadFrame = errors.New("frame is no report on probes")

// A frameTransport carries reportSets in Ethernet frames between directors that hear each
// other's heartbeats, but no gossip. A firewall that keeps clients out may keep gossip out as
// well, and the director behind it must still learn of its fault. While gossip works, a
// frameTransport sends nothing.
type frameTransport struct {
	conn         *transport.FrameConn
	replyTimeout time.Duration
	frameExchange
}

// A reportFrame is the content of one frame.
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

// A frameExchange is the part of a frameTransport that needs no socket. It keeps the last
// frame of each director.
type frameExchange struct {
	share           int
	self, challenge string
	lastFrames      map[string]reportFrame
}

// receive keeps a frame if it is from a director of this share.
func (x *frameExchange) receive(now time.Duration, plain []byte, heard map[string]*bucketHistory) {
	frame := reportFrame{receivedAt: now}
	if json.Unmarshal(plain, &frame) == nil && frame.Share == x.share && heard[frame.From] != nil {
		x.lastFrames[frame.From] = frame
	}
}

// reportsFrom returns the text of the reportSet that a director has sent on request.
func (x *frameExchange) reportsFrom(from string) (text string, ok bool) {
	frame := x.lastFrames[from]
	return frame.Bulletin, frame.Answers == x.challenge
}

// frameFor returns the frame that is due to a director, or nil.
func (x *frameExchange) frameFor(to string, gossips bool, own string) []byte {
	frame := reportFrame{Share: x.share, From: x.self, Answers: x.lastFrames[to].Asks, Bulletin: own}
	if !gossips {
		frame.Asks = x.challenge
	}
	if to == x.self || frame.Asks == "" && frame.Answers == "" {
		return nil
	}
	// Strings and a number always marshal.
	b, _ := json.Marshal(frame)
	return b
}

func openFrameTransport(s *settings.Share) (*frameTransport, error) {
	ifi, err := nl.InterfaceByName(s.Interface)
	if err != nil {
		return nil, err
	}
	conn, err := transport.OpenFrameConn(ifi, transport.Broadcast, s.Keys, framePurpose)
	if err != nil {
		return nil, err
	}
	exchange := frameExchange{s.ID, s.Node, rand.Text(), map[string]reportFrame{}}
	return &frameTransport{conn, probe.ReplyTimeout(s.Lease), exchange}, nil
}

// exchange reads the frames that have arrived, and sends those that are due. It returns how
// many frames did not open.
func (t *frameTransport) exchange(now time.Duration, heard map[string]*bucketHistory, peers map[string]gossip.Peer, own string) (refused uint64) {
	maps.DeleteFunc(t.lastFrames, func(_ string, l reportFrame) bool { return now-l.receivedAt > frameLifetime+t.replyTimeout })
	refused = t.conn.Drain(func(plain []byte) { t.receive(now, plain, heard) })
	for name, h := range heard {
		_, gossips := peers[name]
		if b := t.frameFor(name, gossips, own); b != nil && h.mac != [6]byte{} {
			t.conn.SendFrame(b, h.mac)
		}
	}
	return refused
}
