package flooding

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"saru/internal/eventlog"
	"saru/internal/nl"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/internal/seal"
	"saru/internal/task"
	"saru/membership"
)

// purpose selects the key of ballots: see package seal.
const purpose = "flooding"

var errBallot = errors.New("frame is no ballot on flooding")

// A Protocol is a Trial's view of the cluster. *engine.Engine is one.
type Protocol interface {
	Snapshot(ctx context.Context) (membership.Snapshot, error)
	CountDrops(ctx context.Context, why error, n uint64)
}

// A Trial keeps trying whether one share's LAN floods.
type Trial struct {
	Log         *slog.Logger
	Events      *eventlog.Log
	Settings    *settings.Share
	Protocol    Protocol
	ClientsFail func() bool // probes through some director fail
	Changed     func()      // called when Floods has changed

	whyNot atomic.Pointer[string] // nil before the first count
}

// Floods reports whether clients shall send to the shared MAC. It never blocks.
func (t *Trial) Floods() bool {
	mode, _ := t.Result()
	return mode == settings.ModeFlood.String()
}

// Result returns the mode in use, and the reason if it is forward.
func (t *Trial) Result() (mode, why string) {
	switch why := t.whyNot.Load(); {
	case why == nil:
		return settings.ModeForward.String(), onTrial
	case *why != "":
		return settings.ModeForward.String(), *why
	}
	return settings.ModeFlood.String(), ""
}

// Run sends and counts ballots until ctx ends. Its socket also makes the interface
// receive the clients' frames to the shared MAC.
func (t *Trial) Run(ctx context.Context) (err error) {
	s := t.Settings
	path, err := open(s)
	if err != nil { // the interface was there a moment ago
		return fmt.Errorf("%w: %w", transport.ErrRecreated, err)
	}
	defer func() { err = errors.Join(err, path.Close()) }()
	box := ballotBox{path, seal.NewOpener(s.Keys, purpose), make([]byte, transport.MaxDatagram), s.ID}
	p := poll{lasts: 3*sendEvery + s.Lease, ballots: map[string]ballot{}}
	for start := time.Now(); ; {
		snap, err := t.Protocol.Snapshot(ctx)
		if err != nil {
			return nil // only when ctx ended
		}
		now := time.Since(start)
		if n := box.empty(now, &p); n > 0 {
			t.Protocol.CountDrops(ctx, errBallot, n)
		}
		yes, whyNot := p.count(now, others(&snap), t.ClientsFail())
		plain, _ := json.Marshal(ballot{Share: s.ID, From: s.Node, Yes: yes}) // of plain fields
		path.Send(plain, nil)
		t.publish(whyNot)
		if !task.Pause(ctx, sendEvery) {
			return nil
		}
	}
}

func open(s *settings.Share) (*transport.Path, error) {
	ifi, err := nl.Interface(s.Interface)
	if err != nil {
		return nil, err
	}
	return transport.OpenFramesOf(transport.OtherType, ifi, s.SharedMAC, seal.NewSealer(s.Keys, purpose))
}

// others names the other directors that are heard.
func others(s *membership.Snapshot) (names []string) {
	for _, m := range s.Members[1:] {
		if m.Heard && m.Role == "director" {
			names = append(names, m.Name)
		}
	}
	return names
}

func (t *Trial) publish(whyNot string) {
	flooded := t.Floods()
	t.whyNot.Store(&whyNot)
	if t.Floods() == flooded {
		return
	}
	t.Changed()
	text := "using mode flood: flooded frames reach all directors"
	if flooded {
		text = "using mode forward: " + whyNot
	}
	t.Log.Info(text)
	t.Events.Note(eventlog.LAN, "%s", text)
}

// A ballotBox is the socket that receives one share's ballots.
type ballotBox struct {
	path   *transport.Path
	opener *seal.Opener
	buf    []byte
	share  int
}

// empty adds the waiting ballots to p, and returns how many frames were no ballots.
func (x *ballotBox) empty(now time.Duration, p *poll) (refused uint64) {
	for range transport.DrainLimit {
		sealed, _ := x.path.Receive(x.buf)
		if sealed == nil {
			break
		}
		if [6]byte(x.buf) != [6]byte(x.path.Header) {
			continue // to the own MAC, which proves no flooding
		}
		var b ballot
		if plain, _, _, err := x.opener.Open(nil, sealed); err != nil || json.Unmarshal(plain, &b) != nil {
			refused++
		} else if b.Share == x.share {
			p.add(now, b)
		}
	}
	return refused
}
