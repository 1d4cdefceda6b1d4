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
	// minICMPAllowanceForRetest is how much of its ICMP rate limit a server must have left
	// before a closed port is tested again: two and a half errors. What remains after that
	// test is for a port that has only just closed.
	icmpReserve = 5 * icmpInterval / 2

	// Any two addresses may belong to one server and share its ICMP rate limit. So a closed
	// port is tested less often the more closed ports this machine knows: the wait is
	// retestDelayPerClosedPort for each of them, up to maxClosedPortRetestDelay.
	pausePerClosedPort = 3 * icmpInterval
	maxClosedPortPause = 10 * icmpInterval

	// reopenedPortRetention is how long a port that is open again is still counted among the
	// closed ports that lengthen this wait.
	reopenedPortMemory = 30 * time.Second
)

// A closedPortTracker keeps the checks of closed UDP ports from exhausting a server's rate
// limit on ICMP errors. Without an ICMP error a closed port is as silent as a healthy one, and
// passes a udp check.
//
// The tracker estimates from the errors that arrive how many more each server may send. A
// closed port is tested only now and then, and fails with its last error in between. Silence
// counts as a pass only if the server could have sent an error. The zero value is ready, and
// safe for concurrent use.
type closedPorts struct {
	mu sync.Mutex
	// hostsByAddr has the servers that have sent ICMP errors lately.
	hosts map[netip.Addr]*udpHost
	// closedPortCount counts the entries in closedPorts of all hosts.
	portCount   int
	lastSweepAt time.Time
}

// An icmpLimitedHost is a server with closed UDP ports, and the estimated state of its rate
// limit on ICMP errors.
type udpHost struct {
	ports map[portKey]*udpPort
	// burstRefilledAt is when the host may send a whole burst of ICMP errors again.
	refilledAt time.Time
	// rateLimitedUntil is the time until which the host may have been unable to send an ICMP
	// error.
	emptyUntil time.Time
	// hasPassOnSilenceCheckUntil is the time until which this host counts as having a check
	// that passes if no ICMP error comes. Only such a check needs the host's errors to be
	// saved.
	reliesOnSilenceUntil time.Time
}

// A udpPortKey identifies a UDP port of one host. virtualAddr is set for a path check, which
// tests the port at the virtual address instead of the server's own.
type portKey struct {
	number  uint16
	virtual netip.Addr
}

func portKeyOf(p *health.TargetCheck) portKey { return portKey{p.Target.Port(), p.Service.Addr.Addr()} }

type udpPort struct {
	// lastICMPError is the error that showed the port to be closed, or 0 if the port is open
	// again.
	refusal                 syscall.Errno
	refusals                int
	lastTestedAt, expiresAt time.Time
}

// icmpAllowance returns how many ICMP errors the host may send at the given time. The number
// is expressed as a duration, in which each icmpInterval stands for one error.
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

// A cachedICMPError repeats the last ICMP error of a closed port that was not tested again. It
// does not show that the server is still there.
type rememberedError struct{ refusal syscall.Errno }

func (e rememberedError) Error() string { return e.refusal.Error() }

var errICMPLimit = localError{errors.New("the server is at its limit of ICMP errors, so its silence proves nothing; check with reply or expect if the port answers")}

func passesBySilence(tc *health.TargetCheck) bool {
	p, is := tc.Check.Protocol.(*health.UDP)
	return is && !wantsReply(p) || testsUDPPath(tc)
}

// latestNextRunTime returns a time by which the check will surely have run again, unless it
// has been removed.
func nextRunDeadline(c *health.Check, now time.Time) time.Time {
	return now.Add(2*(c.Interval+c.Timeout) + maxClosedPortPause)
}

// allowSend returns nil if a UDP check may send its datagram. If the port is known to be
// closed and not yet due for another test, it returns the port's last ICMP error. An urgent
// run need not wait until the port is due.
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

// recordRun records the result of a UDP check that sent its datagram at start, and returns the
// error to report. That may be an error although err is nil, if the server's rate limit may
// have suppressed an ICMP error. silent is true if the run passed because nothing came.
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
