package capacity

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"
)

const maxPacketDelay = 20 * time.Millisecond

// A generator decides when each packet of a load is due, and checks off the packets that the
// measured director forwards. Connections are numbered from first on, and go to the directors in
// turn, beginning with the measured one.
type generator struct {
	script    []segment
	first     uint32
	directors int
	// sendsForeign is set if the measured director gets the other directors' packets too.
	sendsForeign bool
	// handsOnForeign is set if it must send those on to their directors. handedOn counts them.
	handsOnForeign bool
	handedOn       int
	// starts has the connections' times of arrival, in order.
	starts []time.Duration
	// next has, for each packet of the script, the first connection that has not sent it.
	next []int
	// sample has the measured director's connections that stay open until closeSample, counted from 0.
	sample []int
	// forwarded has, for each connection, a bit for each packet that has reached a real server.
	forwarded []uint64
	// unexpected counts the packets that were forwarded again, or belong to another director.
	unexpected int
	// fellBehind is set if a packet was more than maxPacketDelay late. Nothing is sent then,
	// because the generator would keep saru from running.
	fellBehind bool
}

// newGenerator lets n connections arrive at random within span, as independent clients do.
// Even intervals would make packets of different connections coincide, which saves wake-ups.
func newGenerator(kind Kind, first uint32, n, directors int, span time.Duration, sampleSize int) *generator {
	g := &generator{script: scripts[kind], first: first, directors: directors, starts: make([]time.Duration, n), forwarded: make([]uint64, n)}
	g.next = make([]int, len(g.script))
	random := rand.New(rand.NewPCG(1, uint64(n)))
	for i := range g.starts {
		g.starts[i] = time.Duration(random.Int64N(int64(span)))
	}
	slices.Sort(g.starts)
	for i := range sampleSize {
		g.sample = append(g.sample, (2*i+1)*(n/directors)/(2*sampleSize)*directors)
	}
	return g
}

// duration returns when the last packet is due.
func (g *generator) duration() time.Duration { return g.starts[len(g.starts)-1] + lifetimeOf(g.script) }

// A sendFunc sends packet number index of a connection.
type sendFunc func(conn uint32, index int, s segment)

// sendDue sends the packets that are due at now. It returns when the next one is due, or
// false if there is none.
func (g *generator) sendDue(now time.Duration, send sendFunc) (nextDue time.Duration, more bool) {
	step := g.directors
	if g.sendsForeign {
		step = 1
	}
	for index, s := range g.script {
		closes := index >= len(g.script)-closingPackets
		i := g.next[index]
		for ; i < len(g.starts) && g.starts[i]+s.at <= now; i += step {
			if g.fellBehind = g.fellBehind || now-g.starts[i]-s.at > maxPacketDelay; g.fellBehind {
				return 0, false
			}
			if !closes || !slices.Contains(g.sample, i) {
				send(g.first+uint32(i), index, s)
			}
		}
		g.next[index] = i
		if i < len(g.starts) && (!more || g.starts[i]+s.at < nextDue) {
			nextDue, more = g.starts[i]+s.at, true
		}
	}
	return nextDue, more
}

func (g *generator) closeSample(send sendFunc) {
	for _, i := range g.sample {
		for index := len(g.script) - closingPackets; index < len(g.script); index++ {
			send(g.first+uint32(i), index, g.script[index])
		}
	}
}

func (g *generator) noteForwarded(conn uint32, index int) {
	i := conn - g.first
	if i >= uint32(len(g.forwarded)) || i%uint32(g.directors) != 0 || index >= len(g.script) || g.forwarded[i]&(1<<index) != 0 {
		g.unexpected++
		return
	}
	g.forwarded[i] |= 1 << index
}

// checkForwardedOnce returns an error unless each packet of the measured director was forwarded
// exactly once, and no other.
func (g *generator) checkForwardedOnce() error {
	all := len(g.starts) / g.directors * len(g.script)
	missing := all
	for _, packets := range g.forwarded {
		missing -= bits.OnesCount64(packets)
	}
	if missing > 0 || g.unexpected > 0 {
		return fmt.Errorf("of %d packets, %d were not forwarded and %d were forwarded again or for another director", all, missing, g.unexpected)
	}
	if foreign := all * (g.directors - 1); g.handsOnForeign && g.handedOn != foreign {
		return fmt.Errorf("of the other directors' %d packets, %d were handed on", foreign, g.handedOn)
	}
	return nil
}
