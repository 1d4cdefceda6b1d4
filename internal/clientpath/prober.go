package clientpath

import (
	"errors"
	"math/rand/v2"
	"sync"
	"time"
)

// Runs take their source ports from above Linux's usual range for connections. So a tap's
// filter can recognize the answers, and the ports need no socket.
const (
	firstPort = 61000
	portCount = 1<<16 - firstPort
)

// directorsARP is shared by all probers, because a switch counts all frames from a port.
var directorsARP arpSchedule

// NewProber returns a Prober that keeps to this process's limit on ARP frames.
func NewProber() *Prober { return &Prober{arp: &directorsARP} }

// A Prober runs path checks, any number at once. The zero value asks by ARP in every run.
type Prober struct {
	arp *arpSchedule

	mu    sync.Mutex
	taps  map[uint16]*tap
	ports map[uint16]bool // These are in use.

	addresses addressCache

	// announced has the time of each server's latest ARP request from a virtual address.
	announced sync.Map
}

// acquireTap returns the tap of an EtherType. It is closed when its last user releases it.
func (p *Prober) acquireTap(etherType uint16) (t *tap, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t = p.taps[etherType]; t == nil {
		if t, err = openTap(etherType); err != nil {
			return nil, nil, err
		}
		if p.taps == nil {
			p.taps = map[uint16]*tap{}
		}
		p.taps[etherType] = t
	}
	t.users++
	return t, func() {
		p.mu.Lock()
		t.users--
		last := t.users == 0
		if last {
			delete(p.taps, etherType)
		}
		p.mu.Unlock()
		if last {
			t.close()
		}
	}, nil
}

func (p *Prober) acquirePort() (port uint16, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ports) == portCount {
		return 0, nil, errors.New("too many path checks wait for an answer; give them a longer interval")
	}
	if p.ports == nil {
		p.ports = map[uint16]bool{}
	}
	for port == 0 || p.ports[port] {
		port = firstPort + rand.N[uint16](portCount)
	}
	p.ports[port] = true
	return port, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.ports, port)
	}, nil
}

// announcedWithin reports whether a server has lately asked by ARP from a virtual address.
func (p *Prober) announcedWithin(claim topic, d time.Duration) bool {
	at, is := p.announced.Load(claim)
	if is && time.Since(at.(time.Time)) > d {
		p.announced.CompareAndDelete(claim, at)
		return false
	}
	return is
}
