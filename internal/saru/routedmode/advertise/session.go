package advertise

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/verdict"
)

// BGPPort is the TCP port of RFC 4271.
const BGPPort = 179

const (
	// sessionGap is how long a session may be missing before that counts.
	sessionGap = 1500 * time.Millisecond
	// packetGap is the same for packets, which rare clients send only now and then. longPacketGap
	// replaces it once packets have come without a session.
	packetGap, longPacketGap = 6 * time.Second, 30 * time.Second
	// Where nobody has spoken BGP for eagerSearchTime, a session is sought only each lazySearchInterval.
	eagerSearchTime, lazySearchInterval = time.Minute, 30 * time.Second
	// Beside working sessions, further ones are sought each peerSearchInterval while they are likely.
	peerSearchInterval = 3 * time.Second
	// minSessionAge tells a peer from a stranger, whose connection a routing daemon closes at once.
	minSessionAge = 2 * time.Second
	// SessionReportDelay is how late the other directors may learn of a further session. The search
	// and the age are each judged once a second, and the report must travel.
	SessionReportDelay = peerSearchInterval + minSessionAge + 3*time.Second
)

// Sockets shows this machine's TCP sockets of BGPPort. *tcpconns.PortWatcher is one.
type Sockets interface {
	AreStillConnected() bool
	Search() (peers []netip.Addr, isListening bool, err error)
}

// A SessionState is what a director knows of its routing daemon.
type SessionState struct {
	// SpeaksBGP means that a BGP daemon was seen on this director since saru's start.
	SpeaksBGP bool
	// IsMissing means that the director should have a session, and has none.
	IsMissing bool
	// IsUnrouted means that no packets come either, as they would by a static route or a graceful restart.
	IsUnrouted bool
}

// A SessionWatch finds a dead routing daemon by the lack of its connections, which works with any
// daemon and needs no clients. The zero value is ready.
type SessionWatch struct {
	speaksBGP                            bool
	startedAt, searchedAt, lastPresentAt time.Time
	// connected is the result of the last search.
	connected  []netip.Addr
	seenByPeer map[netip.Addr]timeSpan
}

type timeSpan struct{ first, last time.Time }

// ListPeers returns the hosts with which this director has had a session since saru's start.
func (w *SessionWatch) ListPeers(now time.Time) (peers []verdict.BGPPeer) {
	for _, addr := range slices.SortedFunc(maps.Keys(w.seenByPeer), netip.Addr.Compare) {
		if seen := w.seenByPeer[addr]; seen.last.Sub(seen.first) >= minSessionAge {
			peers = append(peers, verdict.BGPPeer{Addr: addr, IsUp: now.Sub(seen.last) < sessionGap})
		}
	}
	return peers
}

// IsSettled reports whether the routing daemon has had the time to open all of its sessions.
func (w *SessionWatch) IsSettled(now time.Time) bool { return now.Sub(w.startedAt) >= eagerSearchTime }

func (w *SessionWatch) notePeers(now time.Time) {
	maps.DeleteFunc(w.seenByPeer, func(addr netip.Addr, seen timeSpan) bool {
		return seen.last.Sub(seen.first) < minSessionAge && !slices.Contains(w.connected, addr)
	})
	for _, addr := range w.connected {
		if seen, isKnown := w.seenByPeer[addr]; isKnown || len(w.seenByPeer) < tcpconns.MaxWatchedPeers {
			w.seenByPeer[addr] = timeSpan{cmp.Or(seen.first, now), now}
		}
	}
}

// Judge returns the state as of now. Call it each second.
//
// BUG(session): A further session that first opens after eagerSearchTime is found up to lazySearchInterval late.
// If it is the only one of its family, the cluster counts as degraded for that long, and another director's drain fails.
func (w *SessionWatch) Judge(now, lastPacketAt time.Time, othersSpeakBGP bool, sockets Sockets) SessionState {
	if w.startedAt.IsZero() {
		w.startedAt = now
		w.lastPresentAt = now
		w.seenByPeer = map[netip.Addr]timeSpan{}
	}
	gap := packetGap
	if lastPacketAt.Sub(w.lastPresentAt) >= packetGap {
		gap = longPacketGap
	}
	isSilent := now.Sub(lastPacketAt) >= gap
	// Unlike the others, this director may get its packets in another way.
	shouldSpeakBGP := othersSpeakBGP && isSilent
	var searchInterval time.Duration
	switch isUnchanged := sockets.AreStillConnected(); {
	case isUnchanged && (!w.IsSettled(now) || len(w.connected) < len(w.seenByPeer)):
		searchInterval = peerSearchInterval
	case isUnchanged, !w.speaksBGP && !shouldSpeakBGP && w.IsSettled(now):
		searchInterval = lazySearchInterval
	}
	var err error
	if now.Sub(w.searchedAt) >= searchInterval {
		var isListening bool
		w.connected, isListening, err = sockets.Search()
		w.searchedAt = now
		w.speaksBGP = w.speaksBGP || len(w.connected) > 0 || isListening
	}
	w.notePeers(now)
	// A kernel without CONFIG_INET_DIAG gives no evidence.
	if len(w.connected) > 0 || err != nil {
		w.lastPresentAt = now
	}
	isMissing := (w.speaksBGP || shouldSpeakBGP) && now.Sub(w.lastPresentAt) >= sessionGap
	return SessionState{SpeaksBGP: w.speaksBGP, IsMissing: isMissing, IsUnrouted: isMissing && isSilent}
}
