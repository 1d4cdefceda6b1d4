package engine

import (
	"errors"
	"io/fs"
	"os"
	"time"
)

const (
	// legacyNeedPollInterval is how often the bridge decides whether its link must be open.
	legacyNeedPollInterval = 500 * time.Millisecond
	// saruStopDelay tells a stop of saru from a restart.
	saruStopDelay = 2 * time.Second
)

// A legacyNeed decides when the kernel's protocol, which has no key, is spoken.
//
//	open ── every listed director runs syncd ──▶ closed ◀──────────────────────────────┐
//	                                               └─ saru was stopped here, and a ──▶ open while
//	                                                  listed director's syncd is gone   both hold
//
// The second opening is the way back to keepalived. A silent peer alone opens nothing, because
// whoever can forge the protocol may be able to silence a peer too.
type legacyNeed struct {
	// hasMigrated is true once all listed directors have run syncd together.
	hasMigrated bool
	// saruSeenAt is when saru's socket was last there, or zero if this syncd has never seen it.
	saruSeenAt time.Time
}

// update takes the present facts, and reports whether the link must be open.
func (n *legacyNeed) update(doAllRunSyncd, hasSaruSocket bool, now time.Time) bool {
	if hasSaruSocket {
		n.saruSeenAt = now
	}
	if doAllRunSyncd {
		n.hasMigrated = true
		return false
	}
	wasSaruStopped := !n.saruSeenAt.IsZero() && now.Sub(n.saruSeenAt) >= saruStopDelay
	return !n.hasMigrated || wasSaruStopped
}

// hearsAllListedPeers is false without a list, as with multicast.
func (e *Engine) hearsAllListedPeers() bool {
	unheard, _ := e.findUnheardPeers(e.listPeers())
	return e.synced.Load() && e.hasListedPeers() && len(unheard) == 0
}

func (e *Engine) hasListedPeers() bool {
	listed := e.listedPeers.Load()
	return listed != nil && len(*listed) > 0
}

// hasSaruSocket is also true after a crash of saru, because only a stop removes the socket.
func (e *Engine) hasSaruSocket() bool {
	_, err := os.Lstat(e.saruSocket)
	return !errors.Is(err, fs.ErrNotExist)
}

// speaksLegacy reports whether there may be directors that use the kernel's protocol.
func (e *Engine) speaksLegacy() bool { return e.legacyBridge != nil && e.legacyBridge.isOpen.Load() }
