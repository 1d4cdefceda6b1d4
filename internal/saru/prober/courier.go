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
	courierPurpose = "probes"
	// letterLasts is the lifetime of a request or a bulletin. The probes' timeout is
	// added, because the sender may be waiting for one.
	letterLasts = 3 * lookEvery
)

var errLetter = errors.New("frame is no report on probes")

// A courier carries bulletins in Ethernet frames between directors that hear each other's
// heartbeats and no gossip. A firewall that keeps clients out may keep gossip out as well,
// and the director behind it must still learn of its fault. While gossip works it sends nothing.
type courier struct {
	conn     *transport.FrameConn
	patience time.Duration // of the probes
	mailbox
}

// A letter is the content of one frame.
type letter struct {
	Share    int    `json:"share"`
	From     string `json:"from"`
	Asks     string `json:"asks,omitempty"`    // the sender's token, if it wants bulletins
	Answers  string `json:"answers,omitempty"` // the receiver's token, which no recording of an earlier run has
	Bulletin string `json:"bulletin,omitempty"`

	came time.Duration
}

// A mailbox keeps the last letter of each director.
type mailbox struct {
	share       int
	self, token string
	last        map[string]letter
}

// take keeps a letter if it is from a director of this share.
func (m *mailbox) take(now time.Duration, plain []byte, heard map[string]*held) {
	l := letter{came: now}
	if json.Unmarshal(plain, &l) == nil && l.Share == m.share && heard[l.From] != nil {
		m.last[l.From] = l
	}
}

// bulletin returns the one that a director has sent on request.
func (m *mailbox) bulletin(from string) (text string, ok bool) {
	l := m.last[from]
	return l.Bulletin, l.Answers == m.token
}

// write returns the letter that is due to a director, or nil.
func (m *mailbox) write(to string, gossips bool, own string) []byte {
	l := letter{Share: m.share, From: m.self, Answers: m.last[to].Asks, Bulletin: own}
	if !gossips {
		l.Asks = m.token
	}
	if to == m.self || l.Asks == "" && l.Answers == "" {
		return nil
	}
	b, _ := json.Marshal(l) // of strings and a number
	return b
}

func openCourier(s *settings.Share) (*courier, error) {
	ifi, err := nl.Interface(s.Interface)
	if err != nil {
		return nil, err
	}
	conn, err := transport.OpenFrameConn(ifi, transport.Broadcast, s.Keys, courierPurpose)
	if err != nil {
		return nil, err
	}
	box := mailbox{s.ID, s.Node, rand.Text(), map[string]letter{}}
	return &courier{conn, probe.Patience(s.Lease), box}, nil
}

// exchange reads the letters that have come, and sends those that are due. It returns how
// many frames did not open.
func (c *courier) exchange(now time.Duration, heard map[string]*held, peers map[string]gossip.Peer, own string) (refused uint64) {
	maps.DeleteFunc(c.last, func(_ string, l letter) bool { return now-l.came > letterLasts+c.patience })
	refused = c.conn.Drain(func(plain []byte) { c.take(now, plain, heard) })
	for name, h := range heard {
		_, gossips := peers[name]
		if b := c.write(name, gossips, own); b != nil && h.mac != [6]byte{} {
			c.conn.SendFrame(b, h.mac)
		}
	}
	return refused
}
