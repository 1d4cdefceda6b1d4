package engine

import (
	"net/netip"
	"slices"
	"time"

	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

// A simTrouble is a period in which datagrams are lost at random, or one director is cut off.
type simTrouble struct {
	from, until time.Time
	cutOff      *routedDirector
}

// simNoticeTime is how long saru needs to find that a director's syncd is cut off.
const simNoticeTime = 2 * time.Second

func targetsOf(servers ...netip.AddrPort) (all []source.Target) {
	for _, dest := range servers {
		all = append(all, source.Target{Virtual: vip, Protocol: source.TCP, Dest: dest}, udpTarget(dest))
	}
	return all
}

// flushServers deletes real servers, and reports the entries that go with them.
func (d *routedDirector) flushServers(servers ...netip.AddrPort) {
	flushed := d.kernel.DeleteServers(targetsOf(servers...)...)
	d.source.PollEvents()
	for _, c := range flushed {
		event := d.newEvent(usersync.KindExpired, c)
		event.Cookie = cookieOfClient(c.Client)
		d.HandleEvent(event)
	}
}

// faults returns one fault of each kind.
func (s *routedSim) faults() []func() {
	return []func(){s.cutPower, s.wipeTable, s.cutSyncNetwork, s.loseDatagrams, s.addServer, s.removeServer}
}

// pickVictim returns a director without a fault, or nil if too few would be left.
func (s *routedSim) pickVictim() *routedDirector {
	healthy := slices.DeleteFunc(slices.Clone(s.directors), func(d *routedDirector) bool { return d.hasFault || !d.isFit() })
	if len(healthy) <= max(2, len(s.directors)/2) {
		return nil
	}
	d := healthy[s.rng.IntN(len(healthy))]
	d.hasFault = true
	return d
}

func (s *routedSim) cutPower() { s.cutPowerFor(2*time.Second + s.randomDuration(4*time.Second)) }

// cutPowerFor stops a director, and starts it with an empty kernel after downtime.
func (s *routedSim) cutPowerFor(downtime time.Duration) {
	d := s.pickVictim()
	if d == nil {
		return
	}
	s.giveUpYoungFlows(d)
	d.isWithdrawn = true
	// A syncd that is stopped still sends what it holds.
	s.mesh.unplug(d.index)
	d.stop()
	s.after(downtime, func() { s.boot(d) })
}

// wipeTable drains a director, and clears and reloads its IPVS table.
func (s *routedSim) wipeTable() {
	d := s.pickVictim()
	if d == nil {
		return
	}
	d.isWithdrawn, d.isWiped = true, true
	d.flushServers(s.servers...)
	s.after(s.randomDuration(3*time.Second), func() {
		d.isWiped = false
		d.kernel.AddTargets(targetsOf(s.servers...)...)
		s.after(servicesPollInterval+time.Second, func() { d.isWithdrawn, d.hasFault = false, false })
	})
}

// isInTrouble reports whether datagrams are lost or a director is cut off, or just was.
func (s *routedSim) isInTrouble() bool {
	return len(s.troubles) > 0 && time.Since(s.troubles[len(s.troubles)-1].until) < 2*simRepairTime
}

// cutSyncNetwork cuts a director off from its peers, but not from the router. Flows move to and
// from it until saru notices.
func (s *routedSim) cutSyncNetwork() {
	if s.isInTrouble() {
		s.after(time.Second, s.cutSyncNetwork)
		return
	}
	d := s.pickVictim()
	if d == nil {
		return
	}
	lasts := simNoticeTime + s.randomDuration(3*time.Second)
	s.troubles = append(s.troubles, simTrouble{time.Now(), time.Now().Add(lasts), d})
	s.mesh.setCut(d.index, true)
	s.after(simNoticeTime, func() { d.isWithdrawn = true })
	s.after(lasts, func() {
		s.mesh.setCut(d.index, false)
		// From now on syncd's own status decides.
		d.isWithdrawn, d.mayHearNoPeer = false, true
		s.after(simRepairTime, func() { d.hasFault, d.mayHearNoPeer = false, false })
	})
}

func (s *routedSim) loseDatagrams() {
	if s.isInTrouble() {
		s.after(time.Second, s.loseDatagrams)
		return
	}
	const lasts = 3 * time.Second
	s.troubles = append(s.troubles, simTrouble{from: time.Now(), until: time.Now().Add(lasts)})
	s.mesh.setLoss(0.03)
	s.after(lasts, func() { s.mesh.setLoss(0) })
}

// addServer adds a new real server, which gets flows at once.
func (s *routedSim) addServer() {
	s.serversMade++
	s.putServer(netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 168, 7, byte(s.serversMade)}), vip.Port()))
}

func (s *routedSim) putServer(dest netip.AddrPort) {
	s.servers, s.serverAddedAt[dest] = append(s.servers, dest), time.Now()
	for _, d := range s.directors {
		if d.node != nil && !d.isWiped {
			d.kernel.AddTargets(targetsOf(dest)...)
		}
	}
}

// removeServer deletes a real server on all directors for a while. Its UDP flows get another
// one, and its TCP connections wait.
func (s *routedSim) removeServer() {
	if len(s.servers) <= 2 {
		return
	}
	i, lasts := s.rng.IntN(len(s.servers)), abandonedServerTimeout+s.randomDuration(6*time.Second)
	dest := s.servers[i]
	s.servers = slices.Delete(s.servers, i, i+1)
	s.serverUsableAt[dest] = time.Now().Add(lasts + servicesPollInterval + s.window)
	for _, d := range s.directors {
		d.flushServers(dest)
	}
	s.after(lasts, func() { s.putServer(dest) })
}
