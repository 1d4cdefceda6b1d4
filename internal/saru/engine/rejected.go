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
	// rejectionLasts is how long a sender stays listed after its last message.
	rejectionLasts = 10 * time.Second
	// rejectionLines is the burst of log lines and events. One more is allowed after
	// each rejectionEvery. Noise on the LAN must not displace other events.
	rejectionLines = maxRejections
	rejectionEvery = time.Minute
	// conflictDelay is how long after its start a director heeds conflicts. The protocol
	// then waits some seconds more.
	conflictDelay = 10 * time.Second
)

const (
	whyKey     = "seals its heartbeats with another key; give all directors the same cluster.key_file"
	whyClone   = "uses this node's name; change cluster.node on one of the two"
	whyCluster = "belongs to another cluster, or another share of it; compare cluster.name and share.id, and give each share its own MAC"
)

type rejection struct {
	api.RejectedPeer
	frame bool
	at    time.Duration
}

// rejections lists the senders of recently rejected heartbeats. The engine owns it.
type rejections struct {
	all     []rejection
	unnamed uint64 // messages whose sender was not listed or logged
	lines   limit.RateLimiter
}

func newRejections() rejections {
	return rejections{lines: limit.RateLimiter{Interval: rejectionEvery, Burst: rejectionLines}}
}

// add records a sender, and returns it if it is new.
func (f *rejections) add(now time.Duration, frame bool, from, name, why string) *api.RejectedPeer {
	f.all = slices.DeleteFunc(f.all, func(o rejection) bool { return now-o.at > rejectionLasts })
	for i := range f.all {
		if o := &f.all[i]; o.From == from && o.Why == why {
			o.at, o.Name = now, cmp.Or(name, o.Name)
			return nil
		}
	}
	if len(f.all) == maxRejections {
		f.unnamed++
		return nil
	}
	if frame && len(f.all) > 0 {
		return nil // the same one's frames say no more than its datagrams do
	}
	if !frame {
		f.all = slices.DeleteFunc(f.all, func(o rejection) bool { return o.frame && o.Why == why })
	}
	f.all = append(f.all, rejection{RejectedPeer: api.RejectedPeer{From: from, Name: name, Why: why}, frame: frame, at: now})
	return &f.all[len(f.all)-1].RejectedPeer
}

// recent returns the senders of the last rejectionLasts.
func (f *rejections) recent(now time.Duration) []api.RejectedPeer {
	out := []api.RejectedPeer{}
	for _, o := range f.all {
		if o.AgoS = (now - o.at).Seconds(); now-o.at <= rejectionLasts {
			out = append(out, o.RejectedPeer)
		}
	}
	return out
}
