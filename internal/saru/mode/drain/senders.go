package drain

import (
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/verdict"
)

const (
	// senderMemory is how long a sender must be silent before another is named in its place. Each change
	// makes the other directors fetch a report.
	senderMemory = 2 * time.Second
	// maxNamedVIPs bounds the addresses that are remembered.
	maxNamedVIPs = 64
)

// Senders is a Flow on a LAN, which names one of its senders. A router takes precedence over other hosts.
type Senders struct {
	Flow
	named   verdict.Misdirected
	namedAt time.Time
}

// Add takes a packet. subnets are those of the LAN.
func (s *Senders) Add(now time.Time, a Arrival, subnets []netip.Prefix) {
	s.Note(now)
	isRouter := !slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(a.Source) })
	if a.Sender != s.named.Sender {
		outranks := isRouter && !s.named.IsRouter
		if !outranks && now.Sub(s.namedAt) < senderMemory {
			return
		}
		s.named = verdict.Misdirected{Sender: a.Sender}
	}
	s.namedAt = now
	s.named.IsRouter = s.named.IsRouter || isRouter
	if i, isKnown := slices.BinarySearchFunc(s.named.VIPs, a.VIP, netip.Addr.Compare); !isKnown && len(s.named.VIPs) < maxNamedVIPs {
		// Earlier results of Describe share the list.
		s.named.VIPs = slices.Insert(slices.Clone(s.named.VIPs), i, a.VIP)
	}
}

// Describe returns the named sender, and the destinations of its packets.
func (s *Senders) Describe() *verdict.Misdirected { return new(s.named) }
