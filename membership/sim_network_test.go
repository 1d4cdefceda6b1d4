package membership

import (
	"slices"
	"time"
)

func (n *simNode) transmit(a simAction) {
	n.w.captureHeartbeat(n, a)
	if a.to == 0 && a.wire[0] == byte(TypeHeartbeat) {
		n.countHeartbeat()
	}
	for _, to := range n.w.nodes {
		if to == n || a.to != 0 && a.to != to.id() {
			continue
		}
		for path := range 2 {
			if !n.w.takesPath(a, path, to) {
				continue
			}
			n.w.deliver(path, n, to, a.wire)
			if n.w.chance(n.w.faults.dup) {
				n.w.deliver(path, n, to, a.wire)
			}
		}
	}
}

// deliver carries one datagram (path 0) or frame (path 1) to its receiver, unless it is lost.
func (w *world) deliver(path int, from, to *simNode, b []byte) {
	if w.cut[path][from.index][to.index] || path == 1 && (from.witness || to.witness || w.faults.noFrames) || w.chance(w.faults.drop) {
		return
	}
	if w.lose != nil && w.lose(from, to, b) {
		return
	}
	d := w.randomDuration(50*time.Microsecond, 600*time.Microsecond)
	if w.chance(w.faults.delay) {
		d = w.randomDuration(0, w.arm)
		if w.chance(0.5) {
			d = w.randomDuration(0, time.Second)
		}
	}
	lag, isLost := w.passLinks(from.outbound, to.inbound)
	if isLost {
		return
	}
	d += lag
	w.after(d, func() {
		if !to.up {
			return
		}
		if b[0] == byte(TypeHeartbeat) && d < 10*time.Millisecond {
			e := &w.arrived[from.index][to.index]
			if w.now-e.last > to.minSilenceTimeout(from) {
				e.since = w.now
			}
			w.checkHeartbeatGap(from, to, w.now-e.last)
			if w.now-e.last > w.interval*5/4 {
				e.missed = w.now
			}
			e.last = w.now
		}
		if w.now < to.stalledUntil && len(to.inbox) > to.socketCapacity() && w.chance(0.7) {
			return // the socket's buffer is full
		}
		to.noteArrival()
		to.receive(path, b)
	})
}

// minSilenceTimeout returns the least time for which n waits for heartbeats of o. n learns
// from these heartbeats whether o's lease is longer than its own.
func (n *simNode) minSilenceTimeout(o *simNode) time.Duration {
	if n.w.arrived[o.index][n.index].last <= n.startedAt {
		return LeaseWait(n.lease) - n.interval
	}
	return LeaseWait(max(n.lease, o.lease)) - max(n.interval, o.interval)
}

// hears reports whether node a has been receiving heartbeats directly from the current run of
// node b, without a timeout, for longer than minDuration.
func (w *world) hears(a, b int, minDuration time.Duration) bool {
	e := w.arrived[b][a]
	return e.last > w.nodes[b].startedAt && w.now-e.last < w.nodes[a].minSilenceTimeout(w.nodes[b]) && w.now-e.since > minDuration
}

// isCut reports whether all paths from a to b are cut now, or all paths from b to a.
func (w *world) isCut(a, b int) bool {
	return w.cut[0][a][b] && w.cut[1][a][b] || w.cut[0][b][a] && w.cut[1][b][a]
}

// isConnected reports whether heartbeats have led from a to b, through any nodes, for longer
// than minDuration. An unverified sender's heartbeats do not count, because they may be
// replays ("Known limits" in docs/internals/protocol.md).
func (w *world) isConnected(a, b int, minDuration time.Duration) bool {
	seen := 1 << a
	for todo := []int{a}; len(todo) > 0; todo = todo[1:] {
		u := todo[0]
		for v := range w.nodes {
			if w.nodes[v].core == nil {
				// The node has not started yet.
				continue
			}
			p := w.nodes[v].core.peer(w.nodes[u].id())
			if seen>>v&1 == 0 && w.hears(v, u, minDuration) && (p == nil || w.nodes[v].core.isVerifiedAlive(p)) {
				seen |= 1 << v
				todo = append(todo, v)
			}
		}
	}
	return seen>>b&1 == 1
}

// setCut cuts all paths between a and b in both directions, or heals them.
func (w *world) setCut(a, b *simNode, on bool) {
	for p := range w.cut {
		w.cut[p][a.index][b.index], w.cut[p][b.index][a.index] = on, on
	}
}

// cutAtRandom causes the kind of cut that the world's faults ask for, and heals it later.
func (w *world) cutAtRandom(n *simNode) {
	switch {
	case w.faults.queues:
		w.fillQueueForAWhile(n)
	case w.faults.splitLAN && (!w.faults.cuts || w.chance(0.6)):
		w.splitLANAtRandom()
	case w.faults.halves:
		if w.cut != [2][maxSimNodes][maxSimNodes]bool{} {
			return
		}
		side := w.IntN(1<<len(w.nodes)-2) + 1
		for a := range w.nodes {
			for b := range w.nodes {
				if side>>a&1 != side>>b&1 {
					w.cut[0][a][b], w.cut[1][a][b] = true, true
				}
			}
		}
		w.logf(n, "split %b", side)
		w.recordFaultChange()
		w.after(w.randomDuration(500*time.Millisecond, 2*time.Second), func() {
			w.logf(n, "heals")
			w.cut = [2][maxSimNodes][maxSimNodes]bool{}
			w.recordFaultChange()
		})
	case w.faults.loseFrames:
		if w.cut != [2][maxSimNodes][maxSimNodes]bool{} {
			return
		}
		w.logf(n, "gets no frames")
		w.recordFaultChange()
		for a := range w.nodes {
			w.cut[1][a][n.index] = true
		}
		w.after(w.randomDuration(500*time.Millisecond, 3*time.Second), func() { w.cut = [2][maxSimNodes][maxSimNodes]bool{}; w.recordFaultChange() })
	case w.faults.cuts || w.faults.oneCut:
		if w.faults.oneCut {
			w.cut = [2][maxSimNodes][maxSimNodes]bool{}
		}
		a := n.index
		b := (a + 1 + w.IntN(len(w.nodes)-1)) % len(w.nodes)
		both, path := w.chance(0.5), w.IntN(4)
		set := func(on bool) {
			for p := range w.cut {
				if path > 1 || path == p {
					w.cut[p][a][b] = on
					w.cut[p][b][a] = both && on || !both && w.cut[p][b][a]
				}
			}
		}
		set(true)
		w.recordFaultChange()
		w.logf(w.nodes[a], "cut to %s, both %v, path %d", w.nodes[b].name, both, path)
		w.after(w.randomDuration(0, 3*time.Second), func() { set(false); w.recordFaultChange() })
	}
}

// A messageCache decodes a message once for all its receivers and paths. It reuses its decoders
// soon, so a Core that keeps a message beyond its call is still found out.
type messageCache struct {
	// firstBytes identifies the buffer from which each of the messages was decoded.
	firstBytes [messageCacheSize]*byte
	messages   [messageCacheSize]Message
	decoders   [messageCacheSize]Decoder
	next       int
}

const messageCacheSize = 16

func (c *messageCache) decode(wire []byte) (Message, error) {
	if i := slices.Index(c.firstBytes[:], &wire[0]); i >= 0 {
		return c.messages[i], nil
	}
	i := c.next
	c.next = (i + 1) % messageCacheSize
	c.firstBytes[i] = nil
	m, err := c.decoders[i].Decode(wire)
	if err == nil {
		c.firstBytes[i], c.messages[i] = &wire[0], m
	}
	return m, err
}
