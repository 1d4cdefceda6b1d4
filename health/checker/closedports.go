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
	icmpBurst = 6
	icmpEvery = time.Second
)

const (
	// icmpNeeded is the allowance that must be left before a closed port is asked again.
	// What remains after that is for a port that has only just closed.
	icmpNeeded = 5 * icmpEvery / 2

	// Any two addresses may belong to one server and share its allowance. So a closed port
	// rests for restPerPort for each closed port that this machine knows, up to longestRest.
	restPerPort = 3 * icmpEvery
	longestRest = 10 * icmpEvery

	// reopenedFor is how long a port that is open again still counts as closed for that sum.
	reopenedFor = 30 * time.Second
)

// closedPorts keeps the checks of closed UDP ports from using up a server's ICMP errors.
// Without an error a closed port is as silent as a healthy one, and passes a udp check.
//
// It follows each server's allowance by the errors that arrive. A closed port is asked only
// now and then, and fails with its last error in between. Silence counts only if the server
// could have sent an error. The zero value is ready, and safe for concurrent use.
type closedPorts struct {
	mu    sync.Mutex
	hosts map[netip.Addr]*udpHost // These hosts have sent ICMP errors lately.
	ports int                     // This counts the ports of all hosts.
	swept time.Time
}

type udpHost struct {
	ports       map[portKey]*udpPort
	refilled    time.Time // At this time the host may send a whole burst again.
	emptyUntil  time.Time // Until this time the host may have been unable to send an error.
	silentUntil time.Time // Until this time some check of this host relies on silence.
}

// A portKey separates a port of the server's own address from that of a virtual address.
type portKey struct {
	number  uint16
	virtual netip.Addr
}

func portKeyOf(p *health.TargetCheck) portKey { return portKey{p.Target.Port(), p.Service.Addr.Addr()} }

type udpPort struct {
	refusal        syscall.Errno // 0 if the port is open again
	refusals       int
	asked, expires time.Time
}

// allowance returns the errors that the host may send at a time, multiplied by icmpEvery.
func (h *udpHost) allowance(at time.Time) time.Duration {
	return icmpBurst*icmpEvery - max(h.refilled.Sub(at), 0)
}

func (h *udpHost) spend(now time.Time) {
	left := max(h.allowance(now)-icmpEvery, 0)
	h.refilled = now.Add(icmpBurst*icmpEvery - left)
	if missing := icmpEvery + icmpEvery/10 - left; missing > 0 { // with a margin for the server's clock
		h.emptyUntil = now.Add(missing)
	}
}

// A rememberedError is the earlier ICMP error of a port. It is no new sign of the server.
type rememberedError struct{ refusal syscall.Errno }

func (e rememberedError) Error() string { return e.refusal.Error() }

var errICMPLimit = localError{errors.New("the server is at its limit of ICMP errors, so its silence proves nothing; check with reply or expect if the port answers")}

func passesBySilence(probe *health.TargetCheck) bool {
	p, is := probe.Check.Protocol.(*health.UDP)
	return is && !wantsReply(p) || testsUDPPath(probe)
}

// nextRunBy returns a time before which the probe runs again, unless it has been removed.
func nextRunBy(c *health.Check, now time.Time) time.Time {
	return now.Add(2*(c.Interval+c.Timeout) + longestRest)
}

// admit returns nil if the probe may send its datagram. An urgent one does not wait for the
// end of its rest.
func (c *closedPorts) admit(p *health.TargetCheck, urgent bool, now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sweepLocked(now)
	h := c.hosts[p.Target.Addr()]
	if h == nil {
		return nil
	}
	if passesBySilence(p) {
		h.silentUntil = nextRunBy(p.Check, now)
	}
	port := h.ports[portKeyOf(p)]
	if port == nil || port.refusal == 0 {
		return nil
	}
	port.expires = nextRunBy(p.Check, now)
	rest := 2 * icmpEvery * time.Duration(len(h.ports))
	if passesBySilence(p) {
		rest = max(rest, min(restPerPort*time.Duration(c.ports), longestRest))
	}
	if urgent || port.refusals < p.Check.Fall { // a short restart must not count as many failures
		rest = 0
	}
	if now.Before(h.silentUntil) && (now.Sub(port.asked) < rest || h.allowance(now) < icmpNeeded) {
		return rememberedError{port.refusal}
	}
	port.asked = now
	h.spend(now) // in advance, since the runs of a batch send before any of them reads
	return nil
}

// record takes the end of a run that was admitted at start, and returns the error that
// counts. silent says that the run passed because nothing came.
func (c *closedPorts) record(p *health.TargetCheck, err error, silent bool, start, now time.Time) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	refused := errno == syscall.ECONNREFUSED || errno == syscall.EHOSTUNREACH || errno == syscall.EACCES // a firewall sends the last two
	c.mu.Lock()
	defer c.mu.Unlock()
	if refused && !p.Target.Addr().IsLoopback() && !isLocal(err) {
		c.closeLocked(p, errno, now)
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
		port.refusal, port.expires = 0, now.Add(reopenedFor)
	}
	return nil
}

func (c *closedPorts) closeLocked(p *health.TargetCheck, refusal syscall.Errno, now time.Time) {
	h := c.hosts[p.Target.Addr()]
	if h == nil {
		if c.hosts == nil {
			c.hosts = map[netip.Addr]*udpHost{}
		}
		h = &udpHost{ports: map[portKey]*udpPort{}, refilled: now}
		c.hosts[p.Target.Addr()] = h
	}
	port := h.ports[portKeyOf(p)]
	if port == nil {
		port = new(udpPort)
		h.ports[portKeyOf(p)] = port
		c.ports++
	}
	if port.refusal == 0 {
		port.asked = now
		h.spend(now)
	}
	port.refusal, port.refusals, port.expires = refusal, port.refusals+1, nextRunBy(p.Check, now)
}

func (c *closedPorts) sweepLocked(now time.Time) {
	if c.ports == 0 || now.Sub(c.swept) < longestRest {
		return
	}
	c.swept = now
	for addr, h := range c.hosts {
		for number, port := range h.ports {
			if now.After(port.expires) {
				delete(h.ports, number)
				c.ports--
			}
		}
		if len(h.ports) == 0 {
			delete(c.hosts, addr)
		}
	}
}
