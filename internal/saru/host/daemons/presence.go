package daemons

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"saru/internal/saru/api"
)

const (
	// silenceTimeout is how long a daemon must fail to answer to count as gone. It is longer
	// than a restart takes, also one by systemd after a crash.
	silenceTimeout = 3 * time.Second
	// firstAnswerTimeout replaces silenceTimeout until the first answer, because the daemons
	// may start together and have kernel modules to load.
	firstAnswerTimeout = 5 * time.Second
)

// A presence tracks whether a daemon belongs on this director, and whether it is gone. It is
// safe for concurrent use.
//
// A daemon is expected if control.expect names it, or if it has answered since the machine
// started. A marker file beside saru's control socket keeps the latter over restarts of saru.
type presence struct {
	log        *slog.Logger
	name       string
	markerPath string

	mu           sync.Mutex
	isConfigured bool
	wasSeen      bool
	// hasAnswered is true once the daemon has answered this run of the share.
	hasAnswered bool
	// failedPolls counts the unanswered polls in a row. The first began at silentSince.
	failedPolls int
	silentSince time.Time
	isSilent    bool
}

func newPresence(c *Config, name string) *presence {
	p := &presence{log: c.Log, name: name, markerPath: c.MarkerPrefix + "." + name + "-seen", isConfigured: c.IsConfigured}
	_, err := os.Stat(p.markerPath)
	p.wasSeen = err == nil
	return p
}

// IsExpected reports whether the daemon is configured on this director, or was seen on it.
func (p *presence) IsExpected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isConfigured || p.wasSeen
}

// Reload applies control.expect after a reload. It also forgets that a daemon was seen if the
// daemon does not answer now, which is how an operator removes one on purpose.
func (p *presence) Reload(isConfigured bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isConfigured = isConfigured
	if p.failedPolls == 0 {
		return
	}
	p.wasSeen = false
	if err := os.Remove(p.markerPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.log.Warn("cannot forget a daemon; saru will expect it again after a restart", "daemon", p.name, "err", err)
	}
}

// recordPoll records the result of a poll that ran from start to now.
func (p *presence) recordPoll(start, now time.Time, isAnswered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isAnswered {
		if !p.wasSeen {
			if err := os.WriteFile(p.markerPath, nil, 0o600); err != nil {
				p.log.Warn("cannot note that a daemon runs; saru will not miss it after a restart", "daemon", p.name, "err", err)
			}
		}
		p.wasSeen = true
		p.hasAnswered = true
		p.failedPolls = 0
		p.isSilent = false
		return
	}
	p.failedPolls++
	if p.failedPolls == 1 {
		p.silentSince = start
	}
	timeout := firstAnswerTimeout
	if p.hasAnswered {
		timeout = silenceTimeout
	}
	// One long poll is no evidence, because saru itself may have been paused.
	p.isSilent = p.failedPolls > 1 && now.Sub(p.silentSince) >= timeout
}

// isGone reports whether the daemon is expected, and has not answered for too long.
func (p *presence) isGone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isSilent && (p.isConfigured || p.wasSeen)
}

// State returns the daemon's state for the status.
func (p *presence) State() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.isConfigured && !p.wasSeen:
		return api.DaemonUnused
	case p.isSilent:
		return api.DaemonGone
	case !p.hasAnswered || p.failedPolls > 0:
		return api.DaemonAwaited
	}
	return api.DaemonRunning
}

// remedyForAbsence returns what the operator can do about a daemon that is gone.
func (p *presence) remedyForAbsence() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	remedy := "restart " + p.name + "; if it was removed on purpose, "
	if p.isConfigured {
		remedy += "take it out of control.expect and "
	}
	return remedy + "reload saru"
}
