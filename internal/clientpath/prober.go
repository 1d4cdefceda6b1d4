package clientpath

import (
	"errors"
	"math/rand/v2"
	"sync"
	"time"
)

// Checks take their source ports from above Linux's usual range for connections. So a packet
// socket's filter can recognize the answers, and the ports need not be bound.
const (
	firstPort = 61000
	portCount = 1<<16 - firstPort
)

// sharedARPLimiter is used by all Probers of the process, because a switch counts all ARP
// frames from one port together.
var processARPSchedule arpSchedule

// NewProber returns a Prober that keeps to this process's limit on ARP frames.
func NewProber() *Prober { return &Prober{arp: &processARPSchedule} }

// A Prober runs path checks, any number at once. The zero value sends ARP queries in every
// check, without a limit.
type Prober struct {
	arp *arpSchedule

	mu         sync.Mutex
	sockets    map[uint16]*packetSocket
	portsInUse map[uint16]bool

	addresses addressCache

	// lastARPRequests has the time of each server's latest ARP request from a virtual address.
	lastARPRequests sync.Map
}

// acquireSocket returns the packet socket for an EtherType. The socket is closed when its last
// user releases it.
func (p *Prober) acquireSocket(etherType uint16) (socket *packetSocket, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if socket = p.sockets[etherType]; socket == nil {
		if socket, err = openPacketSocket(etherType); err != nil {
			return nil, nil, err
		}
		if p.sockets == nil {
			p.sockets = map[uint16]*packetSocket{}
		}
		p.sockets[etherType] = socket
	}
	socket.users++
	return socket, func() {
		p.mu.Lock()
		socket.users--
		last := socket.users == 0
		if last {
			delete(p.sockets, etherType)
		}
		p.mu.Unlock()
		if last {
			socket.close()
		}
	}, nil
}

func (p *Prober) acquirePort() (port uint16, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.portsInUse) == portCount {
		return 0, nil, errors.New("too many path checks wait for an answer; give them a longer interval")
	}
	if p.portsInUse == nil {
		p.portsInUse = map[uint16]bool{}
	}
	for port == 0 || p.portsInUse[port] {
		port = firstPort + rand.N[uint16](portCount)
	}
	p.portsInUse[port] = true
	return port, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.portsInUse, port)
	}, nil
}

// hasRecentARPRequest reports whether a server has sent an ARP request from a virtual address
// within the last d.
func (p *Prober) hasRecentARPRequest(claim answerKey, d time.Duration) bool {
	at, is := p.lastARPRequests.Load(claim)
	if is && time.Since(at.(time.Time)) > d {
		p.lastARPRequests.CompareAndDelete(claim, at)
		return false
	}
	return is
}
