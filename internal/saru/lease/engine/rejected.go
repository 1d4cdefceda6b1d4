package engine

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/base/limit"
	"saru/internal/saru/fault"
)

const (
	// maxRejectedSenders bounds the list of rejected senders.
	maxRejectedSenders = 16
	// rejectedSenderLifetime is how long a sender stays listed after its last message.
	rejectedSenderLifetime = 10 * time.Second
	// rejectionLogBurst is how many log lines and events may come at once. One more is allowed
	// after each rejectionLogInterval. Noise on the LAN must not displace other events.
	rejectionLogBurst    = maxRejectedSenders
	rejectionLogInterval = time.Minute
	// startupConflictWindow is for how long after the start an address conflict keeps this
	// director from joining the cluster. The protocol then waits some seconds more.
	startupConflictWindow = 10 * time.Second
)

const (
	reasonOtherKey      fault.RejectionReason = "seals its heartbeats with another key; copy the key file of a director that serves to the other one, and restart the daemons there"
	reasonDuplicateName fault.RejectionReason = "uses this node's name; change cluster.node on one of the two"
	reasonOtherCluster  fault.RejectionReason = "belongs to another cluster, or another share of it; compare cluster.name and share.id, and give each share its own MAC"
)

type rejectedSender struct {
	fault.RejectedPeer
	cameInEthernetFrame bool
	lastSeenAt          time.Duration
}

// rejectedSenderList lists the senders of recently rejected heartbeats. The engine owns it.
type rejectedSenderList struct {
	entries []rejectedSender
	// unreportedMessages counts the messages whose sender was not listed or logged.
	unreportedMessages uint64
	logLimiter         limit.RateLimiter
}

func newRejectedSenderList() rejectedSenderList {
	return rejectedSenderList{logLimiter: limit.RateLimiter{Interval: rejectionLogInterval, Burst: rejectionLogBurst}}
}

// add records a sender, and returns it if it is new.
func (l *rejectedSenderList) add(now time.Duration, frame bool, from, name string, why fault.RejectionReason) *fault.RejectedPeer {
	l.entries = slices.DeleteFunc(l.entries, func(o rejectedSender) bool { return now-o.lastSeenAt > rejectedSenderLifetime })
	for i := range l.entries {
		if o := &l.entries[i]; o.SourceAddr == from && o.RejectionReason == why {
			o.lastSeenAt, o.Name = now, cmp.Or(name, o.Name)
			return nil
		}
	}
	if len(l.entries) == maxRejectedSenders {
		l.unreportedMessages++
		return nil
	}
	if frame && len(l.entries) > 0 {
		// The frames are probably from a listed sender, whose datagrams already identify it.
		return nil
	}
	if !frame {
		l.entries = slices.DeleteFunc(l.entries, func(o rejectedSender) bool { return o.cameInEthernetFrame && o.RejectionReason == why })
	}
	l.entries = append(l.entries, rejectedSender{RejectedPeer: fault.RejectedPeer{SourceAddr: from, Name: name, RejectionReason: why}, cameInEthernetFrame: frame, lastSeenAt: now})
	return &l.entries[len(l.entries)-1].RejectedPeer
}

// recent returns the senders of the last rejectedSenderLifetime.
func (l *rejectedSenderList) recent(now time.Duration) []fault.RejectedPeer {
	out := []fault.RejectedPeer{}
	for _, o := range l.entries {
		o.SecondsSinceLastSeen = (now - o.lastSeenAt).Seconds()
		if now-o.lastSeenAt <= rejectedSenderLifetime {
			out = append(out, o.RejectedPeer)
		}
	}
	return out
}
