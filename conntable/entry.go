package conntable

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"
)

// An entry is one connection or tombstone, in 48 bytes. To stay so small it refers by id to
// values that the shard stores, such as its service and real server.
type entry struct {
	// versionClock is the Clock of the entry's version.
	versionClock uint64
	// client is the client's IPv4 address, or for IPv6 an id in shard.ipv6Clients.
	client uint32
	// serviceID, destID and attrsID are ids in shard.services, shard.dests and shard.attrs.
	serviceID uint32
	destID    uint32
	attrsID   uint32
	// deadline is when the entry expires, in units of deadlineUnit since Table.createdAt,
	// modulo 1<<32.
	deadline uint32
	// chainNext is the id of the next entry in the same hash bucket, or for a free entry that
	// of the next free one.
	chainNext uint32
	// wheelNext and wheelPrev link the entries of one slot of the timer wheel.
	wheelNext  uint32
	wheelPrev  uint32
	clientPort uint16
	wheelSlot  uint16
	flagBits   uint8
	// queues has a bit for each queue that the entry is on. Table.Mark sets the same bits,
	// shifted by queueMarkShift.
	queues Queue
	cookie uint16
}

const (
	// bitInUse is set unless the entry is on the free list.
	bitInUse = 1 << iota
	// bitDeleted marks a tombstone.
	bitDeleted
	// bitHasExtraFields marks an entry that has data in shard.extraFieldsByID.
	bitHasExtraFields
	// bitSeenByWalk marks an entry that Table.Walk returned while it still waited to be
	// announced. A peer that pulled the table may so have seen its state.
	bitSeenByWalk
	// bitClientIPv4 and bitClientIPv6 give the family of the client's address. An entry with
	// neither has no client address.
	bitClientIPv4
	bitClientIPv6
	// bitDestMoved marks an entry whose real server differs from that in the kernel (see
	// Table.NoteMove).
	bitDestMoved
	// bitEndMarker marks an expired entry that is kept only to refuse old records of its
	// closed connection (endmarker.go).
	bitEndMarker
)

const (
	deadlineUnit = time.Second / 128

	// maxRemainingTime is the longest time until expiry that entry.deadline can hold, 194
	// days.
	maxRemainingTime = (1<<31 - 1) * deadlineUnit
)

// toDeadlineUnits converts a time since Table.createdAt to a value of entry.deadline. It
// rounds down, so an entry never outlives its record.
func toDeadlineUnits(d time.Duration) uint32 { return uint32(uint64(d / deadlineUnit)) }

// expiresAt returns the deadline as a time since Table.createdAt.
func (e *entry) expiresAt(now time.Duration) time.Duration {
	tick := int64(now / deadlineUnit)
	return time.Duration(tick+int64(int32(e.deadline-uint32(tick)))) * deadlineUnit
}

func (e *entry) isDeleted() bool { return e.flagBits&bitDeleted != 0 }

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
	h := mixHash(seed^(uint64(e.port)<<8|uint64(e.family)), binary.BigEndian.Uint64(e.addr[8:]))
	if e.family == family6 {
		h = mixHash(h, binary.BigEndian.Uint64(e.addr[:]))
	}
	return h
}

func (e *endpoint) toAddrPort() netip.AddrPort { return netip.AddrPortFrom(e.address.toAddr(), e.port) }

// A service is the part of the key that all connections to one virtual service
// share.
type service struct {
	virtual    endpoint
	protocol   uint8
	isTemplate bool
}

func (s service) hash(seed uint64) uint64 { return s.virtual.hash(seed + uint64(s.protocol)) }

// connAttrs holds the fields of a record that have few distinct values, so that entries can
// share them.
type connAttrs struct {
	timeout time.Duration
	flags   uint32
	fwmark  uint32
	// versionNode is the Node of the entry's version.
	versionNode NodeID
	state       uint16
	// deleted repeats the entry's bitDeleted, so that CountOwned can count by these shared
	// values without reading each entry.
	deleted bool

	// endMarkerLifetime is how long an end marker must stay after the entry expires, in units of
	// endMarkerLifetimeUnit.
	endMarkerLifetime uint16
}

func (m connAttrs) hash(seed uint64) uint64 {
	return mixHash(mixHash(seed^(uint64(m.flags)<<32|uint64(m.fwmark)), uint64(m.versionNode)<<16|uint64(m.state)), uint64(m.timeout))
}

func attrsOf(r *Record, v Version) connAttrs {
	return connAttrs{timeout: r.Timeout, flags: r.Flags, fwmark: r.FWMark, versionNode: v.Node, state: r.State, deleted: r.Deleted}
}

// A lookupKey is a Key in the form that the index compares.
type lookupKey struct {
	clientAddr [16]byte
	// clientIPv4 holds the last 4 bytes of addr if the address is IPv4.
	clientIPv4 uint32
	// serviceID is the service's id in shard.services. It is 0 if the shard does not know the
	// service, and so has no entry with this key.
	serviceID  uint32
	clientPort uint16
	// familyBit holds bitClientIPv4 or bitClientIPv6.
	familyBit uint8
}

func (s *shard) lookupKeyOf(k *Key) lookupKey {
	a := k.Client.Addr()
	p := lookupKey{clientAddr: a.As16(), clientPort: k.Client.Port()}
	switch familyOf(a) {
	case family4:
		p.familyBit, p.clientIPv4 = bitClientIPv4, binary.BigEndian.Uint32(p.clientAddr[12:])
	case family6:
		p.familyBit = bitClientIPv6
	}
	sv := serviceOf(k)
	p.serviceID = s.services.find(&sv)
	return p
}

func serviceOf(k *Key) service {
	return service{endpointOf(k.Virtual), k.Protocol, k.Template}
}

// hash is seeded, so that an attacker cannot choose colliding keys.
func (p *lookupKey) hash(seed uint64) uint64 {
	h := seed
	if p.familyBit&bitClientIPv6 != 0 {
		h = mixHash(h, binary.BigEndian.Uint64(p.clientAddr[:8]))
		h = mixHash(h, binary.BigEndian.Uint64(p.clientAddr[8:]))
	} else {
		h = mixHash(h, uint64(p.clientIPv4))
	}
	return mixHash(h, uint64(p.serviceID)<<24|uint64(p.clientPort)<<8|uint64(p.familyBit))
}

// entryHash returns the hash of the lookupKey that finds e.
func (s *shard) entryHash(e *entry) uint64 {
	p := lookupKey{clientIPv4: e.client, serviceID: e.serviceID, clientPort: e.clientPort, familyBit: e.flagBits & (bitClientIPv4 | bitClientIPv6)}
	if p.familyBit == bitClientIPv6 {
		p.clientAddr = *s.ipv6Clients.arena.at(e.client)
	}
	return p.hash(s.hashSeed)
}

// findEntry returns the id of the entry with the key p, or 0 if there is none.
func (s *shard) findEntry(p *lookupKey) uint32 {
	if p.serviceID == 0 {
		return 0
	}
	id := *s.index.chainHeadOf(p.hash(s.hashSeed))
	for id != 0 {
		e := s.entries.at(id)
		if e.clientPort == p.clientPort && e.serviceID == p.serviceID && e.flagBits&(bitClientIPv4|bitClientIPv6) == p.familyBit && s.hasSameClient(e, p) {
			break
		}
		id = e.chainNext
	}
	return id
}

func (s *shard) hasSameClient(e *entry, p *lookupKey) bool {
	if p.familyBit == bitClientIPv6 {
		return *s.ipv6Clients.arena.at(e.client) == p.clientAddr
	}
	return e.client == p.clientIPv4
}

// allocEntry allocates an entry for the new key k, whose lookup key is p, and adds it to the
// hash index. The caller sets its state and puts it on the timer wheel.
func (s *shard) allocEntry(k *Key, p *lookupKey) (uint32, *entry) {
	id := s.firstFreeID
	if id == 0 {
		id = s.entries.alloc()
	} else {
		s.firstFreeID = s.entries.at(id).chainNext
	}
	if sv := &s.services.values[p.serviceID]; sv.refCount > 0 {
		// The service is still referenced, so no eviction has freed its id.
		sv.refCount++
	} else {
		sv := serviceOf(k)
		p.serviceID = s.services.acquire(&sv)
	}
	e := s.entries.at(id)
	*e = entry{client: p.clientIPv4, serviceID: p.serviceID, clientPort: p.clientPort, flagBits: p.familyBit | bitInUse}
	if p.familyBit == bitClientIPv6 {
		e.client = s.ipv6Clients.add(p.clientAddr)
	}
	s.addToIndex(id, p.hash(s.hashSeed))
	return id, e
}

// freeEntry frees entry id and all that it holds.
func (s *shard) freeEntry(id uint32) {
	e := s.entries.at(id)
	s.wheelOf(e).remove(&s.entries, id)
	s.removeFromIndex(id, s.entryHash(e))
	s.services.release(e.serviceID)
	s.dests.release(e.destID)
	s.attrs.release(e.attrsID)
	if e.flagBits&bitClientIPv6 != 0 {
		s.ipv6Clients.remove(e.client)
	}
	if e.flagBits&bitHasExtraFields != 0 {
		delete(s.extraFieldsByID, id)
	}
	*e = entry{chainNext: s.firstFreeID}
	s.firstFreeID = id
}

func (s *shard) keyOf(e *entry) Key {
	sv := s.services.at(e.serviceID)
	a := address{family: familyNone}
	switch e.flagBits & (bitClientIPv4 | bitClientIPv6) {
	case bitClientIPv4:
		a.family = family4
		binary.BigEndian.PutUint32(a.addr[12:], e.client)
	case bitClientIPv6:
		a = address{*s.ipv6Clients.arena.at(e.client), family6}
	}
	return Key{
		Client: netip.AddrPortFrom(a.toAddr(), e.clientPort), Virtual: sv.virtual.toAddrPort(),
		Protocol: sv.protocol, Template: sv.isTemplate,
	}
}

// readRecord copies entry id to r, and reports whether it is alive.
func (s *shard) readRecord(id uint32, r *Record, now time.Duration) bool {
	e := s.entries.at(id)
	if e.flagBits&(bitInUse|bitEndMarker) != bitInUse {
		return false
	}
	until := e.expiresAt(now)
	if until <= now {
		return false
	}
	m := s.attrs.at(e.attrsID)
	r.Key = s.keyOf(e)
	r.Dest = s.dests.at(e.destID).toAddrPort()
	r.State, r.Flags, r.FWMark, r.Timeout = m.state, m.flags, m.fwmark, m.timeout
	r.Version = Version{e.versionClock, m.versionNode}
	r.Remaining, r.Deleted, r.Cookie, r.Moved = until-now, e.isDeleted(), e.cookie, false
	r.Seq, r.PEName, r.PEData = nil, "", nil
	if e.flagBits&bitHasExtraFields != 0 {
		x := s.extraFieldsByID[id]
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

// setExtraFields stores r's sequence numbers and persistence data for entry id, or removes the
// old ones if r has none.
func (s *shard) setExtraFields(id uint32, e *entry, r *Record) {
	if r.Seq != nil || r.PEName != "" || r.PEData != nil {
		if s.extraFieldsByID == nil {
			s.extraFieldsByID = map[uint32]extraFields{}
		}
		s.extraFieldsByID[id] = extraFields{r.Seq, r.PEName, r.PEData}
		e.flagBits |= bitHasExtraFields
	} else if e.flagBits&bitHasExtraFields != 0 {
		delete(s.extraFieldsByID, id)
		e.flagBits &^= bitHasExtraFields
	}
}
