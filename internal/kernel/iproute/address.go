package iproute

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"saru/internal/base/prefix"
)

// An Address is an address of an interface, as in "10.9.0.100/24 dev eth0 label eth0:1".
type Address struct {
	// Prefix is the address with the length of its network. It keeps its host bits.
	Prefix netip.Prefix
	// Device and Label are empty unless the text names them.
	Device, Label string
	// Broadcast and Peer are zero unless the text names them.
	Broadcast netip.Addr
	Peer      netip.Prefix
	Scope     uint8
	// HasNoPrefixRoute keeps the kernel from adding a route to the address's network.
	HasNoPrefixRoute bool
	// IsDeprecated keeps the kernel from choosing an IPv6 address as the source of this host's
	// own connections. As in keepalived, it is the default for an address without a network.
	IsDeprecated bool
}

// ParseAddress parses the arguments of 'ip address add'.
func ParseAddress(text string) (a Address, err error) {
	r := newWordReader(text)
	ok := false
	a.Prefix, ok = parsePrefix(r.readValue())
	if !ok {
		return a, errors.New("it must begin with an address, such as 10.9.0.100/24")
	}
	is4 := a.Prefix.Addr().Is4()
	a.IsDeprecated = !is4 && a.Prefix.IsSingleIP()
	readBroadcast := func() {
		// In a longer prefix the last address is a host's (RFC 3021), so ip(8) sets none.
		const longestWithBroadcast = 30
		if !r.skipWord("+") {
			a.Broadcast = r.readAddr()
		} else if is4 && a.Prefix.Bits() > longestWithBroadcast {
			a.Broadcast = netip.Addr{}
		} else {
			a.Broadcast = prefix.LastAddr(a.Prefix)
		}
	}
	err = r.readKeywords(map[string]func(){
		"dev":           func() { a.Device = r.readName() },
		"label":         func() { a.Label = r.readName() },
		"brd":           readBroadcast,
		"broadcast":     readBroadcast,
		"peer":          func() { a.Peer = r.readPeer() },
		"scope":         func() { a.Scope = r.readScope() },
		"noprefixroute": func() { a.HasNoPrefixRoute = true },
		"preferred_lft": func() { a.IsDeprecated = r.readIsDeprecated() && !is4 },
	}, nil)
	if err == nil && !is4 && (a.Label != "" || a.Broadcast.IsValid()) {
		return a, errors.New("an IPv6 address has no label and no broadcast address; remove them")
	}
	r.findFamily(a.Prefix.Addr(), a.Broadcast, a.Peer.Addr())
	return a, r.err
}

func (r *wordReader) readPeer() netip.Prefix {
	text := r.readValue()
	p, ok := parsePrefix(text)
	if !ok {
		r.failf("peer %q: not an IP address", text)
	}
	return p
}

func (r *wordReader) readIsDeprecated() bool {
	text := r.readValue()
	if text != "0" && text != "forever" {
		r.failf("preferred_lft %q: use 0 or forever", text)
	}
	return text == "0"
}

// String returns a text that parses to a.
func (a Address) String() string {
	text := a.Prefix.String()
	add := func(isSet bool, words ...any) {
		if isSet {
			text += " " + strings.TrimSpace(fmt.Sprintln(words...))
		}
	}
	add(a.Peer.IsValid(), "peer", a.Peer)
	add(a.Broadcast.IsValid(), "brd", a.Broadcast)
	add(a.Device != "", "dev", a.Device)
	add(a.Label != "", "label", a.Label)
	add(a.Scope != 0, "scope", a.Scope)
	add(a.HasNoPrefixRoute, "noprefixroute")
	isDeprecatedByDefault := a.Prefix.Addr().Is6() && a.Prefix.IsSingleIP()
	add(a.IsDeprecated && !isDeprecatedByDefault, "preferred_lft 0")
	add(!a.IsDeprecated && isDeprecatedByDefault, "preferred_lft forever")
	return text
}
