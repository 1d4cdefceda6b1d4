package engine

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/syncproto/peer"
	"saru/syncproto/peer/peertest"
)

// meshDelay is how long a datagram takes from one director to another.
const meshDelay = 200 * time.Microsecond

// A mesh carries datagrams by unicast, as with sync.peers, and counts them. One goroutine delivers
// them all, since a timer for each would cost more than the engines do. Streams use peertest.
type mesh struct {
	streams *peertest.Network
	wire    chan meshDatagram

	mu   sync.Mutex
	rng  *rand.Rand
	loss float64
	// ports has the ports of the running directors, by index.
	ports []*meshPort
	// cutOff is the index of the director that hears nobody and is not heard, or -1.
	cutOff int
	counts meshCounts
}

// meshCounts counts what was sent to all receivers together.
type meshCounts struct {
	datagrams, bytes, largest int
}

type meshDatagram struct {
	payload []byte
	from    netip.AddrPort
	to      []*meshPort
	due     time.Time
}

// A meshPort is one director's peer.Transport.
type meshPort struct {
	*peertest.Node
	mesh  *mesh
	index int
	// isUnplugged is guarded by mesh.mu.
	isUnplugged bool

	mu      sync.Mutex
	deliver peer.Deliverer
}

func newMesh(seed uint64, directors int) *mesh {
	m := &mesh{
		streams: peertest.New(seed), wire: make(chan meshDatagram, 1<<17), rng: rand.New(rand.NewPCG(seed, 2)),
		ports: make([]*meshPort, directors), cutOff: -1,
	}
	// A pull must take time, or the limit on concurrent streams would never be met.
	m.streams.SetStreamDelay(10 * time.Millisecond)
	return m
}

func meshAddr(index int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(index + 1)}), peertest.Port)
}

// plug returns a new port for the director with that index.
func (m *mesh) plug(index int) *meshPort {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ports[index] = &meshPort{Node: m.streams.Node(index + 1), mesh: m, index: index}
	return m.ports[index]
}

// unplug loses all that the director sends from now on.
func (m *mesh) unplug(index int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ports[index].isUnplugged = true
}

func (m *mesh) setLoss(part float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loss = part
}

// setCut cuts one director off from all others, or ends that.
func (m *mesh) setCut(index int, cut bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.ports {
		m.streams.SetCut(m.ports[index].Node, p.Node, cut)
	}
	if m.cutOff = -1; cut {
		m.cutOff = index
	}
}

func (m *mesh) readCounts() meshCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counts
}

// run delivers datagrams until ctx ends.
func (m *mesh) run(ctx context.Context) {
	var copied []byte
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-m.wire:
			time.Sleep(time.Until(d.due))
			for _, p := range d.to {
				p.mu.Lock()
				if p.deliver != nil {
					copied = append(copied[:0], d.payload...)
					p.deliver(copied, d.from, false)
				}
				p.mu.Unlock()
			}
		}
	}
}

func (p *meshPort) send(datagrams [][]byte, first, last int) error {
	m := p.mesh
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.isUnplugged {
		return nil
	}
	for _, payload := range datagrams {
		d := meshDatagram{slices.Clone(payload), meshAddr(p.index), make([]*meshPort, 0, last-first+1), time.Now().Add(meshDelay)}
		for i := first; i <= last; i++ {
			if i == p.index {
				continue
			}
			m.counts.datagrams++
			m.counts.bytes += len(payload) + p.Headers()
			if m.ports[i] != nil && i != m.cutOff && p.index != m.cutOff && (m.loss == 0 || m.rng.Float64() >= m.loss) {
				d.to = append(d.to, m.ports[i])
			}
		}
		m.counts.largest = max(m.counts.largest, len(payload))
		select {
		case m.wire <- d:
		default:
		}
	}
	return nil
}

func (p *meshPort) Broadcast(datagrams [][]byte) error {
	return p.send(datagrams, 0, len(p.mesh.ports)-1)
}

func (p *meshPort) SendTo(datagrams [][]byte, to netip.AddrPort) error {
	index := int(to.Addr().As4()[3]) - 1
	return p.send(datagrams, index, index)
}

func (p *meshPort) Group() bool { return false }

func (p *meshPort) Receive(ctx context.Context, deliver peer.Deliverer) error {
	set := func(d peer.Deliverer) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.deliver = d
	}
	set(deliver)
	<-ctx.Done()
	set(nil)
	return nil
}
