package proberules

import (
	"slices"
	"time"
)

// A Listener is one look at the socket of a named service on this director.
type Listener struct {
	// Service names the service, alike on all directors.
	Service     string
	IsListening bool
	// IsTracked means that a tracker watches the port, and decides alone.
	IsTracked bool
	// MayStartAtTakeover means that a standby need not listen, as beside a script for MASTER.
	MayStartAtTakeover bool
	// IsAnswered means that probes of the service are accepted.
	IsAnswered bool
}

// A ServerReading is all that a ServerObserver decides by.
type ServerReading struct {
	Listeners []Listener
	// Peers has the notices of the other directors that are heard.
	Peers                      []Notice
	HasClients, HasSingleOwner bool
	// IsStarting means that a program of the operator runs, or waits for its turn.
	IsStarting bool
	// HasNATRules tells whether clients may be served without a listener, as by DNAT to a container.
	HasNATRules func() bool
}

// A ServerState is the conclusion from a ServerReading. Its lists name services.
type ServerState struct {
	// Missing has the services whose clients would be refused here, for longer than a restart takes.
	Missing []string
	// IsWorseThanPeer means that another director has shown that it serves some of those.
	IsWorseThanPeer bool
	// MayPeerBeBetter means that a director does not know yet whether it can serve one of those.
	MayPeerBeBetter bool
	// AbsentSince is when the last listener went that is still gone. HasAbsent means that there is one,
	// or that one is being started, and HasTrackedAbsent that a tracker watches one.
	AbsentSince                 time.Duration
	HasAbsent, HasTrackedAbsent bool
}

type listenerRecord struct {
	hasListened, hasListenedOnPeer bool
	wasListening                   bool
	// hasStoppedByItself means that the listener went while this director stood by and ran no program.
	hasStoppedByItself bool
	// isMissing means that clients need the listener, and that it is gone. That began at missingSince.
	isMissing    bool
	missingSince time.Duration
	// worseSince is since when a better director has had the missing listener.
	worseSince time.Duration
	// isLeftToPeer lasts until the listener is back, so that the clients do not return when the other
	// director loses its server too.
	isLeftToPeer bool
}

// A ServerObserver decides whether this director lacks a server that another director has. The zero
// value is a director that has just started, at time 0.
type ServerObserver struct {
	recordByService map[string]*listenerRecord
	hadClients      bool
	// roleChangedAt is when this director last got or lost its clients, or ran a program.
	roleChangedAt time.Duration
}

// Update takes the next reading. Call it twice a second or more often.
func (o *ServerObserver) Update(now time.Duration, r ServerReading) (s ServerState) {
	if r.IsStarting || r.HasClients != o.hadClients {
		o.roleChangedAt = now
	}
	o.hadClients = r.HasClients
	// Releases up to 0.5.0 tell only whether any service listens, which is no better than some.
	peerCount := len(r.Peers)
	if slices.ContainsFunc(r.Listeners, func(l Listener) bool { return l.IsListening }) {
		r.Peers = slices.DeleteFunc(slices.Clone(r.Peers), func(n Notice) bool { return n.Listeners == nil && n.IsListening })
	}
	isBesideOlderRelease := len(r.Peers) < peerCount
	records := map[string]*listenerRecord{}
	for _, l := range r.Listeners {
		records[l.Service] = o.updateRecord(now, l, &r)
		s.HasTrackedAbsent = s.HasTrackedAbsent || l.IsTracked && !l.IsListening
		isAwaited := l.MayStartAtTakeover && !l.IsListening && r.HasClients && now-o.roleChangedAt < ServerStartTime
		s.HasAbsent = s.HasAbsent || isAwaited
	}
	o.recordByService = records

	for _, l := range r.Listeners {
		record := records[l.Service]
		isOnBetterPeer, mayBeOnPeer := o.compareWithPeers(l.Service, r.Peers)
		// A server that all have lost may return a moment later here.
		isMissingOnPeer := slices.ContainsFunc(r.Peers, func(n Notice) bool { return n.listenerOf(l.Service) == listenerMissing })
		if isMissingOnPeer && !isOnBetterPeer {
			record.worseSince = now
		}
		if !record.isMissing || isBesideOlderRelease && !isOnBetterPeer {
			record.isLeftToPeer = false
		}
		if !record.isMissing {
			continue
		}
		s.HasAbsent = true
		s.AbsentSince = max(s.AbsentSince, record.missingSince)
		// A director that comes without its server must not get clients for a moment.
		hasNothingToLose := !record.hasListened && !r.HasClients
		if isOnBetterPeer && (hasNothingToLose || now-record.worseSince >= ServerRestartTime) {
			record.isLeftToPeer = true
		}
		tolerance := ServerStartTime
		if record.hasListened || record.hasListenedOnPeer {
			tolerance = ServerRestartTime
		} else {
			mayBeOnPeer = false
		}
		if record.isLeftToPeer || now-record.missingSince >= tolerance {
			s.Missing = append(s.Missing, l.Service)
			s.IsWorseThanPeer = s.IsWorseThanPeer || record.isLeftToPeer
			s.MayPeerBeBetter = s.MayPeerBeBetter || mayBeOnPeer
		}
	}
	return s
}

func (o *ServerObserver) updateRecord(now time.Duration, l Listener, r *ServerReading) *listenerRecord {
	record := o.recordByService[l.Service]
	if record == nil {
		record = &listenerRecord{missingSince: now, worseSince: now}
	}
	isSettled := now-o.roleChangedAt >= ServerStartTime
	switch {
	case l.IsListening || r.HasClients:
		record.hasStoppedByItself = false
	case record.wasListening:
		record.hasStoppedByItself = isSettled
	}
	record.wasListening = l.IsListening
	record.hasListened = record.hasListened || l.IsListening
	for _, peer := range r.Peers {
		record.hasListenedOnPeer = record.hasListenedOnPeer || peer.listenerOf(l.Service) == listenerPresent
	}
	wasMissing := record.isMissing
	record.isMissing = !l.IsListening && !l.IsTracked && record.isListenerNeeded(now, l, r, isSettled)
	if !wasMissing {
		record.missingSince = now
		record.worseSince = now
	}
	return record
}

// isListenerNeeded reports whether clients would be refused here without a listener.
func (record *listenerRecord) isListenerNeeded(now time.Duration, l Listener, r *ServerReading, isSettled bool) bool {
	switch {
	case l.MayStartAtTakeover && !r.HasClients:
		return record.hasStoppedByItself || record.isLeftToPeer
	case l.MayStartAtTakeover && !isSettled:
		return false
	case record.hasListened:
		return true
	case !record.hasListenedOnPeer:
		// The directors may all serve without a listener.
		return r.HasClients && !l.IsAnswered && !r.HasNATRules()
	case r.HasNATRules():
		// Probes will tell, but only once the director has clients. In mode single it would get them all.
		return !r.HasClients && (r.HasSingleOwner || now < lateServerTime)
	}
	return true
}

// compareWithPeers looks for a service at the directors that lack no listener which this one has.
func (o *ServerObserver) compareWithPeers(service string, peers []Notice) (isPresent, isUnknown bool) {
	for _, peer := range peers {
		if o.hasListenerMissingOn(peer) {
			continue
		}
		isPresent = isPresent || peer.listenerOf(service) == listenerPresent
		isUnknown = isUnknown || peer.listenerOf(service) == listenerUnknown
	}
	return isPresent, isUnknown
}

func (o *ServerObserver) hasListenerMissingOn(peer Notice) bool {
	for service, record := range o.recordByService {
		if record.wasListening && peer.listenerOf(service) == listenerMissing {
			return true
		}
	}
	return false
}

// AddListeners adds this director's listeners to its notice.
func (o *ServerObserver) AddListeners(n *Notice) {
	n.Listeners = map[string]bool{}
	for service, record := range o.recordByService {
		if record.wasListening || record.isMissing {
			n.Listeners[hashService(service)] = record.wasListening
		}
		n.IsListening = n.IsListening || record.wasListening
	}
}

// HasAllListeners reports whether all of these services listened at the last reading.
func (o *ServerObserver) HasAllListeners(services []string) bool {
	return !slices.ContainsFunc(services, func(service string) bool {
		record := o.recordByService[service]
		return record != nil && !record.wasListening
	})
}
