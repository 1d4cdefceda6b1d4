package engine

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

const (
	// simTimeout is the timeout of open TCP and UDP entries. It is short, so that copies expire
	// and are refreshed during a run, and long enough for refreshes to be suppressed.
	simTimeout = 80 * time.Second
	// simMaxPause is the longest pause of a flow. After a power cut the peers may have only half
	// of the timeout left, less one period of the kernel's reports.
	simMaxPause     = 25 * time.Second
	simReportPeriod = 10 * time.Second
	simRoundTrip    = 10 * time.Millisecond
	simRetransmit   = 200 * time.Millisecond
	// simRepairTime is how long a record may need beyond the window, if datagrams are lost or a
	// cut has just ended.
	simRepairTime = 3 * time.Second
)

// A simFlow is a client's TCP connection or UDP flow.
type simFlow struct {
	// Connection has the real server that the client talks to, and no Dest before the first packet.
	conntable.Connection
	director *routedDirector
	// packetsLeft is how many packets follow the handshake. The last one of TCP is a FIN.
	packetsLeft int
	maxPause    time.Duration
	isOver      bool
	// isUnmoved is true while all packets have reached chosenBy.
	isUnmoved bool

	// The real server was chosen by chosenBy at chosenAt.
	chosenBy *routedDirector
	chosenAt time.Time
	// hasTwoServers is set from a second choice until the directors must have agreed on one.
	hasTwoServers bool
}

// open starts a flow.
func (s *routedSim) open(protocol uint8, packets int, maxPause time.Duration) {
	f := &simFlow{Connection: tcp(len(s.flows), synRecv, time.Minute), packetsLeft: packets, maxPause: maxPause}
	f.Protocol, f.Dest, f.Flags = protocol, netip.AddrPort{}, conntable.FlagFwdTunnel|conntable.FlagInactive
	// An odd factor spreads the clients' addresses, and keeps them distinct.
	a := uint32(len(s.flows)+1) * 2654435761
	f.Client = netip.AddrPortFrom(netip.AddrFrom4([4]byte{byte(a >> 24), byte(a >> 16), byte(a >> 8), byte(a)}), uint16(32768+s.rng.IntN(28000)))
	if protocol == source.UDP {
		f.State, f.Timeout = 0, simTimeout
	}
	s.flows = append(s.flows, f)
	s.sendPacket(f)
}

// openEvery calls open rate times a second for d, at random moments.
func (s *routedSim) openEvery(rate int, d time.Duration, open func()) {
	for range int(float64(rate) * d.Seconds()) {
		s.after(s.randomDuration(d), open)
	}
}

// route returns the director that gets f's next packet.
func (s *routedSim) route(f *simFlow) *routedDirector {
	if f.director != nil && f.director.isFit() && s.rng.Float64() >= s.moveChance {
		return f.director
	}
	first := s.rng.IntN(len(s.directors))
	for i := range s.directors {
		// The stride visits every director, and spreads the flows of a failed one.
		if d := s.directors[(first+i*67)%len(s.directors)]; d.isFit() {
			if f.director != nil && d != f.director {
				s.moves++
			}
			f.director = d
			return d
		}
	}
	s.t.Fatalf("at %v no director is fit", s.elapsed())
	return nil
}

// knownAt returns from when d must know f's real server. With a nil d it is the time for all.
func (s *routedSim) knownAt(f *simFlow, d *routedDirector) time.Time {
	at := f.chosenAt.Add(s.window)
	// A new real server needs a reading of the services, which may have to wait for its turn.
	if f.chosenAt.Sub(s.serverAddedAt[f.Dest]) < servicesPollInterval {
		at = at.Add(minServicesPollInterval)
	}
	for _, p := range s.troubles {
		switch {
		case at.Before(p.from) || f.chosenAt.After(p.until):
		case p.cutOff == nil:
			at = at.Add(simRepairTime)
		case f.chosenBy == p.cutOff || d == nil || f.hasTwoServers:
			at = latest(at, p.until.Add(simRepairTime))
		// The director that was cut off gets no time to repair: it must say when it is synced.
		case d == p.cutOff:
			at = latest(at, p.until)
		}
	}
	return at
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// sendPacket passes f's next packet through a director as IPVS would, checks where it goes, and
// plans the packet after it.
func (s *routedSim) sendPacket(f *simFlow) {
	if f.isOver {
		return
	}
	d, now, isFirst := s.route(f), time.Now(), !f.Dest.IsValid()
	entry, found := d.kernel.Entry(f.Key)
	isSettled := !isFirst && !now.Before(s.knownAt(f, d))
	hasServer := !now.Before(s.serverUsableAt[f.Dest])
	switch {
	case found && (entry.Dest == f.Dest || f.hasTwoServers || !isSettled):
		f.hasTwoServers = !isSettled && (f.hasTwoServers || entry.Dest != f.Dest)
		f.Dest = entry.Dest
	case isSettled && hasServer:
		s.t.Errorf("at %v %s has %v for %v of protocol %d, which %s gave to %v %v ago",
			s.elapsed(), d.nodeName, entry.Dest, f.Client, f.Protocol, f.chosenBy.nodeName, f.Dest, now.Sub(f.chosenAt))
		f.isOver = true
		return
	case isFirst || f.Protocol == source.UDP:
		f.Dest, f.chosenBy, f.chosenAt, f.hasTwoServers = s.servers[s.rng.IntN(len(s.servers))], d, now, !isFirst
	// The guard holds the director's reset back, so the client tries again.
	default:
		s.retransmissions++
		s.after(simRetransmit, func() { s.sendPacket(f) })
		return
	}
	if isSettled {
		s.checkedPackets++
	}
	pause := simRoundTrip
	if !isFirst || f.Protocol == source.UDP {
		pause += s.randomDuration(f.maxPause)
		f.packetsLeft--
		f.isOver = f.packetsLeft < 0
	}
	if f.Protocol == source.TCP && !isFirst {
		f.State, f.Timeout, f.Flags = established, simTimeout, conntable.FlagFwdTunnel
		if f.isOver {
			setFinWait(&f.Connection)
		}
	}
	f.isUnmoved = isFirst || f.isUnmoved && d == f.chosenBy
	d.kernel.Serve(f.Connection)
	// These are the rules of observer.bpf.c.
	switch before := entry.ExpiresAt.Add(-entry.Timeout); {
	case !found:
		s.report(d, usersync.KindNew, f)
	case entry.Untouched:
		s.report(d, usersync.KindAdopted, f)
	case entry.State != f.State:
		s.report(d, usersync.KindState, f)
	case now.Truncate(simReportPeriod).After(before):
		s.report(d, usersync.KindUpdate, f)
	}
	s.after(pause, func() { s.sendPacket(f) })
}

// report puts the event of f's packet into d's ring, which is read at once if no window is open.
func (s *routedSim) report(d *routedDirector, kind usersync.Kind, f *simFlow) {
	k, event := d.source, d.newEvent(kind, f.Connection)
	k.mu.Lock()
	isOpen := k.window > 0
	event.Cookie, event.Brief = cookieOfClient(f.Client), f.State == finWait && f.isUnmoved && time.Since(f.chosenAt) < k.window
	k.ring = append(k.ring, event)
	k.mu.Unlock()
	if isOpen {
		s.packetsInOpenWindow++
	} else {
		k.PollEvents()
	}
}

// giveUpYoungFlows ends the flows whose real server may be known only to d, which loses power.
func (s *routedSim) giveUpYoungFlows(d *routedDirector) {
	for _, f := range s.flows {
		if !f.isOver && f.chosenBy == d && time.Now().Before(s.knownAt(f, f.chosenBy)) {
			f.isOver = true
			s.youngFlowsLost++
		}
	}
}

// openFlows returns the flows that go on, and whose real server exists.
func (s *routedSim) openFlows() []*simFlow {
	return slices.DeleteFunc(slices.Clone(s.flows), func(f *simFlow) bool { return f.isOver || !slices.Contains(s.servers, f.Dest) })
}

// cookieOfClient returns the cookie of a flow's kernel entries. Each flow has its own address.
func cookieOfClient(client netip.AddrPort) uint64 {
	return uint64(binary.BigEndian.Uint32(client.Addr().AsSlice()))
}
