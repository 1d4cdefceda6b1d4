package conntable

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

// An entry is one connection or tombstone, in 48 bytes. The rest of its data is in the shard's
// tables.
type entry struct {
	// clock is the Clock of the entry's version.
	clock uint64
	// client is the client's IPv4 address, or for IPv6 an id in shard.clients.
	client uint32
	// service, dest and attrs are ids in shard.services, shard.dests and shard.attrs.
	service uint32
	dest    uint32
	attrs   uint32
	// deadline counts units of deadlineTick since Table.start, modulo 1<<32.
	deadline uint32
	// chainNext is the next entry in the index's chain, or on the free list.
	chainNext uint32
	// wheelNext and wheelPrev link the entries of one slot of the wheel.
	wheelNext  uint32
	wheelPrev  uint32
	clientPort uint16
	wheelSlot  uint16
	bits       uint8
	// queues has the queues that the entry is on. Its upper bits are their marks (Table.Mark).
	queues Queue
	cookie uint16
}

const (
	// bitInUse is set unless the entry is on the free list.
	bitInUse = 1 << iota
	// bitDeleted marks a tombstone.
	bitDeleted
	// bitExtra marks an entry that has data in shard.extras.
	bitExtra
	// bitWalked marks an entry that a walk read while it was on ToPeers. A peer may have seen
	// that state.
	bitWalked
	// bitIPv4 and bitIPv6 give the family of the client's address. An entry with neither has
	// no client address.
	bitIPv4
	bitIPv6
	// bitMoved is set by Table.NoteMove.
	bitMoved
	// bitEndMarker marks the remains of a closed connection (endmarker.go).
	bitEndMarker
)

const (
	deadlineTick = time.Second / 128

	// maxRemaining is the longest remaining time, 194 days.
	maxRemaining = (1<<31 - 1) * deadlineTick
)

// toDeadlineTicks converts d for entry.deadline. It rounds down, so the stored time never
// exceeds the record's.
func toDeadlineTicks(d time.Duration) uint32 { return uint32(uint64(d / deadlineTick)) }

// expiresAt returns the deadline as a time since Table.start.
func (e *entry) expiresAt(now time.Duration) time.Duration {
	tick := int64(now / deadlineTick)
	return time.Duration(tick+int64(int32(e.deadline-uint32(tick)))) * deadlineTick
}

func (e *entry) isDeleted() bool { return e.bits&bitDeleted != 0 }

// An address is a netip.Addr without pointers and zone.
type address struct {
	addr   [16]byte
	family uint8
}

const (
	familyNone = iota
	family4
	family6
)

func familyOf(a netip.Addr) uint8 {
	switch {
	case a.Is4():
		return family4
	case a.IsValid():
		return family6
	}
	return familyNone
}

func (a *address) toAddr() netip.Addr {
	switch a.family {
	case family4:
		return netip.AddrFrom4([4]byte(a.addr[12:]))
	case family6:
		return netip.AddrFrom16(a.addr)
	}
	return netip.Addr{}
}

// An endpoint is a netip.AddrPort without pointers and zone.
type endpoint struct {
	address
	port uint16
}

func endpointOf(ap netip.AddrPort) endpoint {
	a := ap.Addr()
	return endpoint{address{a.As16(), familyOf(a)}, ap.Port()}
}

func (e endpoint) hash(seed uint64) uint64 {
	h := mix(seed^(uint64(e.port)<<8|uint64(e.family)), binary.BigEndian.Uint64(e.addr[8:]))
	if e.family == family6 {
		h = mix(h, binary.BigEndian.Uint64(e.addr[:]))
	}
	return h
}

func (e *endpoint) toAddrPort() netip.AddrPort { return netip.AddrPortFrom(e.address.toAddr(), e.port) }

// A service is the part of the key that all connections to one virtual service
// share.
type service struct {
	virtual  endpoint
	protocol uint8
	template bool
}

func (s service) hash(seed uint64) uint64 { return s.virtual.hash(seed + uint64(s.protocol)) }

// connAttrs holds the fields of a record that have few distinct values, so that entries can
// share them.
type connAttrs struct {
	timeout time.Duration
	flags   uint32
	fwmark  uint32
	// node is the Node of the entry's version.
	node  NodeID
	state uint16
	// deleted repeats bitDeleted, so that CountOwned need not look at entries.
	deleted bool

	// endMarkerLife is how long an end marker must stay after the entry expires, in units of
	// endMarkerUnit.
	endMarkerLife uint16
}

func (m connAttrs) hash(seed uint64) uint64 {
	return mix(mix(seed^(uint64(m.flags)<<32|uint64(m.fwmark)), uint64(m.node)<<16|uint64(m.state)), uint64(m.timeout))
}

func attrsOf(r *Record, v Version) connAttrs {
	return connAttrs{timeout: r.Timeout, flags: r.Flags, fwmark: r.FWMark, node: v.Node, state: r.State, deleted: r.Deleted}
}

// A lookupKey is a Key in the form that the index compares.
type lookupKey struct {
	addr [16]byte
	// client holds the last 4 bytes of addr if the address is IPv4.
	client uint32
	// service is 0 if the shard does not know the service, and so has no such key.
	service uint32
	port    uint16
	// bits holds bitIPv4 or bitIPv6.
	bits uint8
}

func (s *shard) lookupKeyOf(k *Key) lookupKey {
	a := k.Client.Addr()
	p := lookupKey{addr: a.As16(), port: k.Client.Port()}
	switch familyOf(a) {
	case family4:
		p.bits, p.client = bitIPv4, binary.BigEndian.Uint32(p.addr[12:])
	case family6:
		p.bits = bitIPv6
	}
	sv := serviceOf(k)
	p.service = s.services.find(&sv)
	return p
}

func serviceOf(k *Key) service {
	return service{endpointOf(k.Virtual), k.Protocol, k.Template}
}

// hash is seeded, so that an attacker cannot choose colliding keys.
func (p *lookupKey) hash(seed uint64) uint64 {
	h := seed
	if p.bits&bitIPv6 != 0 {
		h = mix(h, binary.BigEndian.Uint64(p.addr[:8]))
		h = mix(h, binary.BigEndian.Uint64(p.addr[8:]))
	} else {
		h = mix(h, uint64(p.client))
	}
	return mix(h, uint64(p.service)<<24|uint64(p.port)<<8|uint64(p.bits))
}

// entryHash returns the hash of the lookupKey that finds e.
func (s *shard) entryHash(e *entry) uint64 {
	p := lookupKey{client: e.client, service: e.service, port: e.clientPort, bits: e.bits & (bitIPv4 | bitIPv6)}
	if p.bits == bitIPv6 {
		p.addr = *s.clients.arena.at(e.client)
	}
	return p.hash(s.seed)
}

// find returns the entry of p, or 0.
func (s *shard) find(p *lookupKey) uint32 {
	if p.service == 0 {
		return 0
	}
	id := *s.index.head(p.hash(s.seed))
	for id != 0 {
		e := s.entries.at(id)
		if e.clientPort == p.port && e.service == p.service && e.bits&(bitIPv4|bitIPv6) == p.bits && s.hasSameClient(e, p) {
			break
		}
		id = e.chainNext
	}
	return id
}

func (s *shard) hasSameClient(e *entry, p *lookupKey) bool {
	if p.bits == bitIPv6 {
		return *s.clients.arena.at(e.client) == p.addr
	}
	return e.client == p.client
}

// allocEntry allocates and indexes an entry for k, which p did not find. The caller
// sets its state and puts it on the wheel.
func (s *shard) allocEntry(k *Key, p *lookupKey) (uint32, *entry) {
	id := s.freeHead
	if id == 0 {
		id = s.entries.alloc()
	} else {
		s.freeHead = s.entries.at(id).chainNext
	}
	if sv := &s.services.values[p.service]; sv.refs > 0 {
		// The service is still referenced, so no eviction has freed its id.
		sv.refs++
	} else {
		sv := serviceOf(k)
		p.service = s.services.acquire(&sv)
	}
	e := s.entries.at(id)
	*e = entry{client: p.client, service: p.service, clientPort: p.port, bits: p.bits | bitInUse}
	if p.bits == bitIPv6 {
		e.client = s.clients.add(p.addr)
	}
	s.addToIndex(id, p.hash(s.seed))
	return id, e
}

// freeEntry frees entry id and all that it holds.
func (s *shard) freeEntry(id uint32) {
	e := s.entries.at(id)
	s.wheelOf(e).remove(&s.entries, id)
	s.removeFromIndex(id, s.entryHash(e))
	s.services.release(e.service)
	s.dests.release(e.dest)
	s.attrs.release(e.attrs)
	if e.bits&bitIPv6 != 0 {
		s.clients.remove(e.client)
	}
	if e.bits&bitExtra != 0 {
		delete(s.extras, id)
	}
	*e = entry{chainNext: s.freeHead}
	s.freeHead = id
}

func (s *shard) keyOf(e *entry) Key {
	sv := s.services.at(e.service)
	a := address{family: familyNone}
	switch e.bits & (bitIPv4 | bitIPv6) {
	case bitIPv4:
		a.family = family4
		binary.BigEndian.PutUint32(a.addr[12:], e.client)
	case bitIPv6:
		a = address{*s.clients.arena.at(e.client), family6}
	}
	return Key{
		Client: netip.AddrPortFrom(a.toAddr(), e.clientPort), Virtual: sv.virtual.toAddrPort(),
		Protocol: sv.protocol, Template: sv.template,
	}
}

// readRecord copies entry id to r, and reports whether it is alive.
func (s *shard) readRecord(id uint32, r *Record, now time.Duration) bool {
	e := s.entries.at(id)
	if e.bits&(bitInUse|bitEndMarker) != bitInUse {
		return false
	}
	until := e.expiresAt(now)
	if until <= now {
		return false
	}
	m := s.attrs.at(e.attrs)
	r.Key = s.keyOf(e)
	r.Dest = s.dests.at(e.dest).toAddrPort()
	r.State, r.Flags, r.FWMark, r.Timeout = m.state, m.flags, m.fwmark, m.timeout
	r.Version = Version{e.clock, m.node}
	r.Remaining, r.Deleted, r.Cookie, r.Moved = until-now, e.isDeleted(), e.cookie, false
	r.Seq, r.PEName, r.PEData = nil, "", nil
	if e.bits&bitExtra != 0 {
		x := s.extras[id]
		r.Seq, r.PEName, r.PEData = x.seq, x.peName, x.peData
	}
	return true
}

// extraFields holds the fields that few connections have. They are stored outside the
// entries, to keep the entries small.
type extraFields struct {
	seq    *SeqPair
	peName string
	peData []byte
}

// matches reports whether r has the same extra fields as x.
func (x *extraFields) matches(r *Record) bool {
	return x.peName == r.PEName && slices.Equal(x.peData, r.PEData) &&
		(x.seq == nil) == (r.Seq == nil) && (x.seq == nil || *x.seq == *r.Seq)
}

// setExtra stores r's extras for entry id, or removes the old ones if r has none.
func (s *shard) setExtra(id uint32, e *entry, r *Record) {
	if r.Seq != nil || r.PEName != "" || r.PEData != nil {
		if s.extras == nil {
			s.extras = map[uint32]extraFields{}
		}
		s.extras[id] = extraFields{r.Seq, r.PEName, r.PEData}
		e.bits |= bitExtra
	} else if e.bits&bitExtra != 0 {
		delete(s.extras, id)
		e.bits &^= bitExtra
	}
}
