package checker

import (
	"errors"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"saru/health"
)

// A Linux server sends each director a burst of six ICMP errors, and then one a second
// (inet_peer_xrlim_allow in net/ipv4/inetpeer.c, and the sysctl icmp_ratelimit). That is
// also the strictest limit among common systems. Loopback has none.
const (
	icmpBurst    = 6
	icmpInterval = time.Second
)

const (
	// icmpReserve is the allowance that must be left before a closed port is tested again.
	// What remains after that test is for a port that has only just closed.
	icmpReserve = 5 * icmpInterval / 2

	// Any two addresses may belong to one server and share its allowance. So the tests of a
	// closed port pause for pausePerClosedPort for each closed port that this machine knows,
	// up to maxClosedPortPause.
	pausePerClosedPort = 3 * icmpInterval
	maxClosedPortPause = 10 * icmpInterval

	// reopenedPortMemory is how long a port that is open again still counts as closed for that
	// sum.
	reopenedPortMemory = 30 * time.Second
)

// closedPorts keeps the checks of closed UDP ports from using up a server's ICMP errors.
// Without an error a closed port is as silent as a healthy one, and passes a udp check.
//
// It follows each server's allowance by the errors that arrive. A closed port is tested only
// now and then, and fails with its last error in between. Silence counts only if the server
// could have sent an error. The zero value is ready, and safe for concurrent use.
type closedPorts struct {
	mu sync.Mutex
	// hosts has the hosts that have sent ICMP errors lately.
	hosts map[netip.Addr]*udpHost
	// portCount counts the ports of all hosts.
	portCount   int
	lastSweepAt time.Time
}

type udpHost struct {
	ports map[portKey]*udpPort
	// refilledAt is when the host may send a whole burst again.
	refilledAt time.Time
	// emptyUntil is the time until which the host may have been unable to send an error.
	emptyUntil time.Time
	// reliesOnSilenceUntil is the time until which some check of this host passes by silence.
	reliesOnSilenceUntil time.Time
}

// A portKey separates a port of the server's own address from that of a virtual address.
type portKey struct {
	number  uint16
	virtual netip.Addr
}

func portKeyOf(p *health.TargetCheck) portKey { return portKey{p.Target.Port(), p.Service.Addr.Addr()} }

type udpPort struct {
	// refusal is the port's last ICMP error, or 0 if the port is open again.
	refusal                 syscall.Errno
	refusals                int
	lastTestedAt, expiresAt time.Time
}

// allowance returns the errors that the host may send at a time, multiplied by icmpInterval.
func (h *udpHost) allowance(at time.Time) time.Duration {
	return icmpBurst*icmpInterval - max(h.refilledAt.Sub(at), 0)
}

func (h *udpHost) spendAllowance(now time.Time) {
	left := max(h.allowance(now)-icmpInterval, 0)
	h.refilledAt = now.Add(icmpBurst*icmpInterval - left)
	// The extra tenth is a margin for the server's clock.
	if missing := icmpInterval + icmpInterval/10 - left; missing > 0 {
		h.emptyUntil = now.Add(missing)
	}
}

// A rememberedError is the earlier ICMP error of a port. It is no new sign of the server.
type rememberedError struct{ refusal syscall.Errno }

func (e rememberedError) Error() string { return e.refusal.Error() }

var errICMPLimit = localError{errors.New("the server is at its limit of ICMP errors, so its silence proves nothing; check with reply or expect if the port answers")}

func passesBySilence(tc *health.TargetCheck) bool {
	p, is := tc.Check.Protocol.(*health.UDP)
	return is && !wantsReply(p) || testsUDPPath(tc)
}

// nextRunDeadline returns a time before which the check runs again, unless it has been
// removed.
func nextRunDeadline(c *health.Check, now time.Time) time.Time {
	return now.Add(2*(c.Interval+c.Timeout) + maxClosedPortPause)
}

// allowSend returns nil if the check may send its datagram, and otherwise the port's last
// error. An urgent run does not wait for the end of the pause.
func (c *closedPorts) allowSend(p *health.TargetCheck, urgent bool, now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sweepLocked(now)
	h := c.hosts[p.Target.Addr()]
	if h == nil {
		return nil
	}
	if passesBySilence(p) {
		h.reliesOnSilenceUntil = nextRunDeadline(p.Check, now)
	}
	port := h.ports[portKeyOf(p)]
	if port == nil || port.refusal == 0 {
		return nil
	}
	port.expiresAt = nextRunDeadline(p.Check, now)
	pause := 2 * icmpInterval * time.Duration(len(h.ports))
	if passesBySilence(p) {
		pause = max(pause, min(pausePerClosedPort*time.Duration(c.portCount), maxClosedPortPause))
	}
	// A short restart of the server must not count as many failures.
	if urgent || port.refusals < p.Check.Fall {
		pause = 0
	}
	if now.Before(h.reliesOnSilenceUntil) && (now.Sub(port.lastTestedAt) < pause || h.allowance(now) < icmpReserve) {
		return rememberedError{port.refusal}
	}
	port.lastTestedAt = now
	// The allowance is spent in advance, because the runs of a batch all send before any of
	// them reads.
	h.spendAllowance(now)
	return nil
}

// recordRun takes the end of a run that was allowed to send at start, and returns the error
// that counts. silent is true if the run passed because nothing came.
func (c *closedPorts) recordRun(p *health.TargetCheck, err error, silent bool, start, now time.Time) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	// A firewall sends the last two errors.
	refused := errno == syscall.ECONNREFUSED || errno == syscall.EHOSTUNREACH || errno == syscall.EACCES
	c.mu.Lock()
	defer c.mu.Unlock()
	if refused && !p.Target.Addr().IsLoopback() && !isLocalError(err) {
		c.markClosedLocked(p, errno, now)
		return err
	}
	h := c.hosts[p.Target.Addr()]
	if h == nil || err != nil {
		return err
	}
	port := h.ports[portKeyOf(p)]
	closed := port != nil && port.refusal != 0
	doubtful := silent && h.emptyUntil.After(start)
	switch {
	case doubtful && closed:
		return rememberedError{port.refusal}
	case doubtful:
		return errICMPLimit
	case closed:
		port.refusal, port.expiresAt = 0, now.Add(reopenedPortMemory)
	}
	return nil
}

func (c *closedPorts) markClosedLocked(p *health.TargetCheck, refusal syscall.Errno, now time.Time) {
	h := c.hosts[p.Target.Addr()]
	if h == nil {
		if c.hosts == nil {
			c.hosts = map[netip.Addr]*udpHost{}
		}
		h = &udpHost{ports: map[portKey]*udpPort{}, refilledAt: now}
		c.hosts[p.Target.Addr()] = h
	}
	port := h.ports[portKeyOf(p)]
	if port == nil {
		port = new(udpPort)
		h.ports[portKeyOf(p)] = port
		c.portCount++
	}
	if port.refusal == 0 {
		port.lastTestedAt = now
		h.spendAllowance(now)
	}
	port.refusal, port.refusals, port.expiresAt = refusal, port.refusals+1, nextRunDeadline(p.Check, now)
}

func (c *closedPorts) sweepLocked(now time.Time) {
	if c.portCount == 0 || now.Sub(c.lastSweepAt) < maxClosedPortPause {
		return
	}
	c.lastSweepAt = now
	for addr, h := range c.hosts {
		for number, port := range h.ports {
			if now.After(port.expiresAt) {
				delete(h.ports, number)
				c.portCount--
			}
		}
		if len(h.ports) == 0 {
			delete(c.hosts, addr)
		}
	}
}
