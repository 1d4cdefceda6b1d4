package engine

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/transport"
	"saru/internal/seal"
	"saru/membership"
)

// receive opens one datagram, and gives it to the core.
func (e *Engine) receive(p *transport.Path, b []byte, from netip.AddrPort) {
	plain, boot, _, err := e.opener.OpenFrom(e.plain[:0], b, e.sender(p, from))
	if err != nil {
		p.Refused++
		e.drops[err]++
		if isForeignKey(err) {
			e.reject(p, from, "", whyKey)
		}
		return
	}
	e.plain = plain
	e.opened++
	m, err := e.decoder.Decode(plain)
	switch {
	case errors.Is(err, membership.ErrVersion):
		e.drops[err]++
		e.core.Foreign(e.now(), m)
		return
	case err != nil:
		e.drops[err]++
		return
	}
	if p.Header != nil && e.ofSibling(m) {
		p.Ignore(boot)
		return
	}
	if ours, name := e.ofOurs(m); !ours {
		e.reject(p, from, name, whyCluster)
	} else if e.cloned(m) {
		e.reject(p, from, "", whyClone)
	} else if from.IsValid() {
		e.learn(membership.From(m), from)
	} else if p.Header != nil {
		e.learnFrames(membership.From(m), e.in[6:12])
	}
	if p.Header != nil && bytes.Equal(e.in[:6], p.Header[:6]) {
		e.flooded = e.now()
		e.core.Frame(e.now(), m)
	}
	e.core.Receive(e.now(), m)
}

// sender returns the address by which unknown senders are rate-limited. For a frame
// it is the source MAC, padded to an IPv6 address that no host has.
func (e *Engine) sender(p *transport.Path, from netip.AddrPort) netip.Addr {
	if p.Header == nil {
		return from.Addr()
	}
	var a [16]byte
	copy(a[:], e.in[6:12])
	return netip.AddrFrom16(a)
}

// ofOurs reports whether m belongs to our cluster and share. If not, it also returns the
// sender's name.
func (e *Engine) ofOurs(m membership.Message) (ours bool, name string) {
	hb, is := m.(*membership.Heartbeat)
	if !is || hb.Cluster == e.cluster && hb.Share == e.share {
		return true, ""
	}
	return false, hb.Name
}

// ofSibling reports whether m belongs to another share of this process.
func (e *Engine) ofSibling(m membership.Message) bool {
	cluster, share := membership.ShareOf(m)
	return cluster == e.cluster && share != e.share && slices.Contains(e.shares, share)
}

// cloned reports whether m comes from another machine with this node's name.
func (e *Engine) cloned(m membership.Message) bool {
	hb, is := m.(*membership.Heartbeat)
	return is && hb.From == e.id && hb.Host != e.host
}

func isForeignKey(err error) bool { return err == seal.ErrKey }

// reject records and logs the sender of a message that is not for us. A frame to the
// shared MAC means that the sender serves our addresses, so it also counts as a
// conflict. The core resolves duplicate names by itself.
func (e *Engine) reject(p *transport.Path, from netip.AddrPort, name, why string) {
	now := e.now()
	where := from.Addr().String()
	frame := p != nil && p.Header != nil
	if frame {
		if !bytes.Equal(e.in[:6], p.Header[:6]) {
			return // to the MAC of another share on this LAN
		}
		if why != whyClone {
			e.conflict(now)
		}
		where = net.HardwareAddr(e.in[6:12]).String()
	}
	f := e.rejected.add(now, frame, where, name, why)
	if f == nil {
		return
	}
	if !e.rejected.lines.Allow() {
		e.rejected.unnamed++
		return
	}
	e.log.Warn("rejecting heartbeats", "from", where, "name", name, "why", why)
	e.events.Note(eventlog.Stranger, "%s", f.Text())
}

// conflict reports to the core that a host without our key seems to serve the share. A
// joining director then waits. Any host on the LAN can fake that, so it only delays a
// start.
func (e *Engine) conflict(now time.Duration) {
	if now < conflictDelay {
		e.core.Stranger(now)
		return
	}
	e.lateConflicts++
	if e.lateConflicts == 1 && e.core.State() == membership.Joining {
		e.log.Warn("a host without the cluster key seems to serve the share; joining anyway", "waited", conflictDelay)
	}
}
