package advertise

import "time"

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
)

// Sockets shows this machine's TCP sockets of BGPPort. *tcpconns.PortWatcher is one.
type Sockets interface {
	IsStillConnected() bool
	Search() (isConnected, isListening bool, err error)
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
}

// Judge returns the state as of now. Call it each second.
func (w *SessionWatch) Judge(now, lastPacketAt time.Time, othersSpeakBGP bool, sockets Sockets) SessionState {
	if w.startedAt.IsZero() {
		w.startedAt = now
		w.lastPresentAt = now
	}
	gap := packetGap
	if lastPacketAt.Sub(w.lastPresentAt) >= packetGap {
		gap = longPacketGap
	}
	isSilent := now.Sub(lastPacketAt) >= gap
	// Unlike the others, this director may get its packets in another way.
	shouldSpeakBGP := othersSpeakBGP && isSilent
	isSearchDue := w.speaksBGP || shouldSpeakBGP || now.Sub(w.startedAt) < eagerSearchTime || now.Sub(w.searchedAt) >= lazySearchInterval
	if sockets.IsStillConnected() {
		w.lastPresentAt = now
	} else if isSearchDue {
		isConnected, isListening, err := sockets.Search()
		w.searchedAt = now
		w.speaksBGP = w.speaksBGP || isConnected || isListening
		// A kernel without CONFIG_INET_DIAG gives no evidence.
		if isConnected || err != nil {
			w.lastPresentAt = now
		}
	}
	isMissing := (w.speaksBGP || shouldSpeakBGP) && now.Sub(w.lastPresentAt) >= sessionGap
	return SessionState{SpeaksBGP: w.speaksBGP, IsMissing: isMissing, IsUnrouted: isMissing && isSilent}
}
