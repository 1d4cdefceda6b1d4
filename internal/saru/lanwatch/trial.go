package lanwatch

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
	"saru/internal/task"
	"saru/membership"
)

// ballotPurpose selects the key of ballots: see package seal.
const ballotPurpose = "flooding"

var errBadBallot = errors.New("frame is no ballot on flooding")

// A TrialEngine is what a FloodTrial needs of the engine. *engine.Engine is one.
type TrialEngine interface {
	Snapshot(ctx context.Context) (membership.Snapshot, error)
	CountDrops(ctx context.Context, why error, n uint64)
}

// A FloodTrial keeps trying whether one share's LAN floods, for mode auto.
//
// In that mode every director filters frames to its own MAC and to the shared MAC by the
// same buckets and lease. The trial only decides which of the two MACs the master announces.
// So a change leaves no gap, and no wrong result has a packet accepted twice.
//
// Each director sends a sealed ballot to the shared MAC four times a second. The ballot
// states whether its sender receives the ballots of all others. The LAN counts as flooding
// when all directors have voted yes for three seconds.
//
// What must hold:
//
//   - In doubt the result is forward, which needs no flooding.
//   - A director that sends no ballots, as in mode forward, keeps all at forward.
//   - Failing probes overrule the ballots: a router may not flood what a switch does.
type FloodTrial struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	Settings *settings.Share
	Engine   TrialEngine
	// ClientsFail reports whether probes through some director fail.
	ClientsFail func() bool
	// Changed is called when the result of Floods has changed.
	Changed func()

	// forwardReason is why the LAN does not count as flooding, or "" if it does. It is nil
	// before the first tally.
	forwardReason atomic.Pointer[string]
}

// Floods reports whether clients should send to the shared MAC. It never blocks.
func (t *FloodTrial) Floods() bool {
	mode, _ := t.Result()
	return mode == settings.ModeFlood.String()
}

// Result returns the mode in use, and the reason if it is forward.
func (t *FloodTrial) Result() (mode, why string) {
	switch why := t.forwardReason.Load(); {
	case why == nil:
		return settings.ModeForward.String(), reasonOnTrial
	case *why != "":
		return settings.ModeForward.String(), *why
	}
	return settings.ModeFlood.String(), ""
}

// Run sends and counts ballots until ctx ends. Its socket also makes the interface
// receive the clients' frames to the shared MAC.
func (t *FloodTrial) Run(ctx context.Context) (err error) {
	s := t.Settings
	conn, err := openBallotConn(s)
	// The interface existed a moment ago, so an error means that it is being recreated.
	if err != nil {
		return fmt.Errorf("%w: %w", transport.ErrRecreated, err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	conn.FloodedOnly = true // A frame to the own MAC proves no flooding.
	counter := ballotCounter{ballotLifetime: 3*ballotInterval + s.Lease, ballots: map[string]ballot{}}
	for start := time.Now(); ; {
		snap, err := t.Engine.Snapshot(ctx)
		if err != nil {
			return nil // The call fails only when ctx has ended.
		}
		now := time.Since(start)
		if n := receiveBallots(conn, s.ID, now, &counter); n > 0 {
			t.Engine.CountDrops(ctx, errBadBallot, n)
		}
		yes, whyNot := counter.tally(now, otherDirectors(&snap), t.ClientsFail())
		// A ballot always marshals.
		plain, _ := json.Marshal(ballot{Share: s.ID, From: s.Node, Yes: yes})
		conn.Send(plain, nil)
		t.publish(whyNot)
		if !task.Pause(ctx, ballotInterval) {
			return nil
		}
	}
}

func openBallotConn(s *settings.Share) (*transport.FrameConn, error) {
	ifi, err := nl.InterfaceByName(s.Interface)
	if err != nil {
		return nil, err
	}
	return transport.OpenFrameConn(ifi, s.SharedMAC, s.Keys, ballotPurpose)
}

// otherDirectors names the other directors that are heard.
func otherDirectors(s *membership.Snapshot) (names []string) {
	for _, m := range s.Members[1:] {
		if m.Heard && m.Role == "director" {
			names = append(names, m.Name)
		}
	}
	return names
}

func (t *FloodTrial) publish(whyNot string) {
	flooded := t.Floods()
	t.forwardReason.Store(&whyNot)
	if t.Floods() == flooded {
		return
	}
	t.Changed()
	text := "using mode flood: flooded frames reach all directors"
	if flooded {
		text = "using mode forward: " + whyNot
	}
	t.Log.Info(text)
	t.Events.Note(eventlog.KindLAN, "%s", text)
}

// receiveBallots adds the waiting ballots of a share to p. It returns how many frames were no
// ballots.
func receiveBallots(conn *transport.FrameConn, share int, now time.Duration, counter *ballotCounter) (refused uint64) {
	var malformed uint64
	refused = conn.Drain(func(plain []byte) {
		var b ballot
		if json.Unmarshal(plain, &b) != nil {
			malformed++
		} else if b.Share == share {
			counter.add(now, b)
		}
	})
	return refused + malformed
}
