package proberules

import (
	"cmp"
	"slices"
	"time"
)

// A Listener is one look at the socket of a named service on this director.
type Listener struct {
	// Service names the service, alike on all directors.
	Service            string
	IsListening, IsUDP bool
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
	// Peers has the notices that have arrived from the other directors that are heard.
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
	// MayPeerBeBetter means that a standby may start one of those when it gets the share.
	MayPeerBeBetter bool
	// AbsentSince is when the last listener went that is still gone. HasAbsent means that there is one,
	// or that one is being started, and HasTrackedAbsent that a tracker watches one.
	AbsentSince                 time.Duration
	HasAbsent, HasTrackedAbsent bool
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
	isAnyListening := slices.ContainsFunc(r.Listeners, func(l Listener) bool { return l.IsListening })
	records := map[string]*listenerRecord{}
	for _, l := range r.Listeners {
		record := cmp.Or(o.recordByService[l.Service], &listenerRecord{})
		peers := surveyPeers(l.Service, &r)
		record.update(now, l, &r, peers, now-o.roleChangedAt >= ServerStartTime)
		records[l.Service] = record
		s.HasTrackedAbsent = s.HasTrackedAbsent || l.IsTracked && record.hasListened && !l.IsListening
		s.HasAbsent = s.HasAbsent || record.isMissing || record.isAwaited
		if !record.isMissing {
			continue
		}
		s.AbsentSince = max(s.AbsentSince, record.missingSince)
		hasExisted := record.hasListened || record.hasListenedOnPeer
		tolerance := ServerStartTime
		if hasExisted {
			tolerance = ServerRestartTime
		}
		if record.isLeftToPeer || now-record.missingSince >= tolerance {
			s.Missing = append(s.Missing, l.Service)
			s.IsWorseThanPeer = s.IsWorseThanPeer || record.isLeftToPeer
			// A service that was only just named, or is the only one missing, may have no server anywhere.
			hasFailedToStart := record.wasAwaited && !isAnyListening
			if peers.mayStart && (hasExisted || hasFailedToStart) {
				s.MayPeerBeBetter = true
			}
		}
	}
	o.recordByService = records
	return s
}

// AddListeners adds this director's listeners to its notice.
func (o *ServerObserver) AddListeners(n *Notice) {
	n.Listeners = map[string]ListenerState{}
	for service, record := range o.recordByService {
		switch hash := hashService(service); {
		case record.last.IsListening:
			n.Listeners[hash] = listenerPresent
			n.IsListening = true
		case record.isMissing:
			n.Listeners[hash] = listenerMissing
		case record.last.MayStartAtTakeover:
			n.Listeners[hash] = listenerMayStart
		}
	}
}

// AreServersBack reports whether the servers of all these services ran at the last reading.
func (o *ServerObserver) AreServersBack(services []string) bool {
	return !slices.ContainsFunc(services, func(service string) bool {
		record := o.recordByService[service]
		return record != nil && !record.last.IsListening && !record.hasJustRestarted
	})
}
