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
	firstSourcePort = 61000
	sourcePortCount = 1<<16 - firstSourcePort
)

// sharedARPLimiter is used by all Probers of the process, because a switch counts all ARP
// frames from one port together.
var sharedARPLimiter arpRateLimiter

// NewProber returns a Prober that keeps to this process's limit on ARP frames.
func NewProber() *Prober { return &Prober{arpLimiter: &sharedARPLimiter} }

// A Prober runs path checks, any number at once. The zero value sends ARP queries in every
// check, without a limit.
type Prober struct {
	arpLimiter *arpRateLimiter

	mu                 sync.Mutex
	socketsByEtherType map[uint16]*packetSocket
	sourcePortsInUse   map[uint16]bool

	localAddrCache addressCache

	// lastARPRequestTimes has the time of each server's latest ARP request from a virtual address.
	lastARPRequestTimes sync.Map
}

// acquireSocket returns the packet socket for an EtherType. The socket is closed when its last
// user releases it.
func (p *Prober) acquireSocket(etherType uint16) (socket *packetSocket, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	socket = p.socketsByEtherType[etherType]
	if socket == nil {
		if socket, err = openPacketSocket(etherType); err != nil {
			return nil, nil, err
		}
		if p.socketsByEtherType == nil {
			p.socketsByEtherType = map[uint16]*packetSocket{}
		}
		p.socketsByEtherType[etherType] = socket
	}
	socket.refCount++
	return socket, func() {
		p.mu.Lock()
		socket.refCount--
		last := socket.refCount == 0
		if last {
			delete(p.socketsByEtherType, etherType)
		}
		p.mu.Unlock()
		if last {
			socket.close()
		}
	}, nil
}

func (p *Prober) acquireSourcePort() (port uint16, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.sourcePortsInUse) == sourcePortCount {
		return 0, nil, errors.New("too many path checks wait for an answer; give them a longer interval")
	}
	if p.sourcePortsInUse == nil {
		p.sourcePortsInUse = map[uint16]bool{}
	}
	for port == 0 || p.sourcePortsInUse[port] {
		port = firstSourcePort + rand.N[uint16](sourcePortCount)
	}
	p.sourcePortsInUse[port] = true
	return port, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.sourcePortsInUse, port)
	}, nil
}

// hasRecentARPRequest reports whether a server has sent an ARP request from a virtual address
// within the last d.
func (p *Prober) hasRecentARPRequest(claim answerKey, d time.Duration) bool {
	at, is := p.lastARPRequestTimes.Load(claim)
	if is && time.Since(at.(time.Time)) > d {
		p.lastARPRequestTimes.CompareAndDelete(claim, at)
		return false
	}
	return is
}
