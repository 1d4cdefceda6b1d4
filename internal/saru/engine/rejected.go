package engine

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/limit"
	"saru/internal/saru/api"
)

const (
	// maxRejections bounds the list of rejected senders.
	maxRejections = 16
	// rejectionLifetime is how long a sender stays listed after its last message.
	rejectionLifetime = 10 * time.Second
	// rejectionLogBurst is how many log lines and events may come at once. One more is allowed
	// after each rejectionLogInterval. Noise on the LAN must not displace other events.
	rejectionLogBurst    = maxRejections
	rejectionLogInterval = time.Minute
	// conflictWindow is how long after its start a director heeds address conflicts. The
	// protocol then waits some seconds more.
	conflictWindow = 10 * time.Second
)

const (
	reasonOtherKey      = "seals its heartbeats with another key; give all directors the same cluster.key_file"
	reasonDuplicateName = "uses this node's name; change cluster.node on one of the two"
	reasonOtherCluster  = "belongs to another cluster, or another share of it; compare cluster.name and share.id, and give each share its own MAC"
)

type rejection struct {
	api.RejectedPeer
	byFrame    bool
	lastSeenAt time.Duration
}

// rejectionList lists the senders of recently rejected heartbeats. The engine owns it.
type rejectionList struct {
	entries []rejection
	// unreported counts the messages whose sender was not listed or logged.
	unreported uint64
	logLimiter limit.RateLimiter
}

func newRejectionList() rejectionList {
	return rejectionList{logLimiter: limit.RateLimiter{Interval: rejectionLogInterval, Burst: rejectionLogBurst}}
}

// add records a sender, and returns it if it is new.
func (l *rejectionList) add(now time.Duration, frame bool, from, name, why string) *api.RejectedPeer {
	l.entries = slices.DeleteFunc(l.entries, func(o rejection) bool { return now-o.lastSeenAt > rejectionLifetime })
	for i := range l.entries {
		if o := &l.entries[i]; o.From == from && o.Why == why {
			o.lastSeenAt, o.Name = now, cmp.Or(name, o.Name)
			return nil
		}
	}
	if len(l.entries) == maxRejections {
		l.unreported++
		return nil
	}
	if frame && len(l.entries) > 0 {
		// The frames are probably from a listed sender, whose datagrams already identify it.
		return nil
	}
	if !frame {
		l.entries = slices.DeleteFunc(l.entries, func(o rejection) bool { return o.byFrame && o.Why == why })
	}
	l.entries = append(l.entries, rejection{RejectedPeer: api.RejectedPeer{From: from, Name: name, Why: why}, byFrame: frame, lastSeenAt: now})
	return &l.entries[len(l.entries)-1].RejectedPeer
}

// recent returns the senders of the last rejectionLifetime.
func (l *rejectionList) recent(now time.Duration) []api.RejectedPeer {
	out := []api.RejectedPeer{}
	for _, o := range l.entries {
		if o.AgoS = (now - o.lastSeenAt).Seconds(); now-o.lastSeenAt <= rejectionLifetime {
			out = append(out, o.RejectedPeer)
		}
	}
	return out
}
