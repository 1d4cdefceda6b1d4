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

// wordsOf returns the halves of a's IPv6 form. The compiler keeps words in registers, but
// would copy an array of bytes through memory at each step.
func wordsOf(a netip.Addr) (high, low uint64) {
	b := a.As16()
	return binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])
}

func ipv4AddrOf(v uint32) netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], v)
	return netip.AddrFrom4(b)
}

func ipv6BytesOf(high, low uint64) (b [16]byte) {
	binary.BigEndian.PutUint64(b[:8], high)
	binary.BigEndian.PutUint64(b[8:], low)
	return b
}

// An endpoint is an address and port without a zone. There are few, so they keep the form that
// records have, and need no conversion.
type endpoint struct{ netip.AddrPort }

func (e *endpoint) set(ap *netip.AddrPort) {
	e.AddrPort = *ap
	if !ap.Addr().Is4() {
		e.dropZone()
	}
}

func (e *endpoint) dropZone() { e.AddrPort = netip.AddrPortFrom(e.Addr().WithZone(""), e.Port()) }

func endpointOf(ap *netip.AddrPort) (e endpoint) {
	e.set(ap)
	return e
}

func (e endpoint) hash(seed uint64) uint64 {
	high, low := wordsOf(e.Addr())
	return mixHash(mixHash(seed^uint64(e.Port()), low), high)
}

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
	// priority selects the entry's timer wheel.
	priority priority

	// endMarkerLifetime is how long an end marker must stay after the entry expires, in units of
	// endMarkerLifetimeUnit.
	endMarkerLifetime uint16
}

func (a connAttrs) hash(seed uint64) uint64 {
	return mixHash(mixHash(seed^(uint64(a.flags)<<32|uint64(a.fwmark)), uint64(a.versionNode)<<16|uint64(a.state)), uint64(a.timeout))
}

func attrsOf(r *Record, v Version) connAttrs {
	return connAttrs{timeout: r.Timeout, flags: r.Flags, fwmark: r.FWMark, versionNode: v.Node, state: r.State, deleted: r.Deleted, priority: priorityOf(r)}
}

// A lookupKey is a Key in the form that the index compares.
type lookupKey struct {
	clientHigh, clientLow uint64
	// indexHash selects the key's bucket in the index.
	indexHash uint64
	// serviceID is the service's id in shard.services. It is 0 if the shard does not know the
	// service, and so has no entry with this key.
	serviceID  uint32
	clientPort uint16
	// familyBit holds bitClientIPv4 or bitClientIPv6.
	familyBit uint8
}

var familyBits = [...]uint8{familyNone: 0, family4: bitClientIPv4, family6: bitClientIPv6}

// setLookupKey makes p the lookupKey of k.
func (s *shard) setLookupKey(p *lookupKey, k *Key) {
	p.clientHigh, p.clientLow = wordsOf(k.Client.Addr())
	p.clientPort, p.familyBit = k.Client.Port(), familyBits[familyOf(k.Client.Addr())]
	var sv service
	sv.set(k)
	p.setService(s.services.find(&sv), s.hashSeed)
}

func (s *shard) lookupKeyOf(k *Key) (p lookupKey) {
	s.setLookupKey(&p, k)
	return p
}

func (k *lookupKey) setService(id uint32, seed uint64) {
	k.serviceID = id
	client := uint64(uint32(k.clientLow))
	if k.familyBit == bitClientIPv6 {
		seed, client = mixHash(seed, k.clientHigh), k.clientLow
	}
	k.indexHash = indexHashOf(seed, client, id, k.clientPort)
}

// set makes s the service of k. Returning a value would copy it twice.
func (s *service) set(k *Key) {
	s.virtual.set(&k.Virtual)
	s.protocol = k.Protocol
	s.isTemplate = k.Template
}

// indexHashOf is seeded, so that an attacker cannot choose colliding keys.
func indexHashOf(seed, client uint64, serviceID uint32, clientPort uint16) uint64 {
	return mixHash(mixHash(seed, client), uint64(serviceID)<<24|uint64(clientPort)<<8)
}

// entryHash returns the indexHash of the lookupKey that finds e.
func (s *shard) entryHash(e *entry) uint64 {
	seed, client := s.hashSeed, uint64(e.client)
	if e.flagBits&bitClientIPv6 != 0 {
		b := s.ipv6Clients.arena.at(e.client)
		seed, client = mixHash(seed, binary.BigEndian.Uint64(b[:8])), binary.BigEndian.Uint64(b[8:])
	}
	return indexHashOf(seed, client, e.serviceID, e.clientPort)
}

// findEntry returns the entry with the key p and its id, or nil and 0 if there is none.
func (s *shard) findEntry(p *lookupKey) (*entry, uint32) {
	if p.serviceID == 0 {
		return nil, 0
	}
	for id := *s.index.chainHeadOf(p.indexHash); id != 0; {
		e := s.entries.at(id)
		if e.clientPort == p.clientPort && e.serviceID == p.serviceID && e.flagBits&(bitClientIPv4|bitClientIPv6) == p.familyBit && s.hasSameClient(e, p) {
			return e, id
		}
		id = e.chainNext
	}
	return nil, 0
}

func (s *shard) hasSameClient(e *entry, p *lookupKey) bool {
	if p.familyBit == bitClientIPv6 {
		return *s.ipv6Clients.arena.at(e.client) == ipv6BytesOf(p.clientHigh, p.clientLow)
	}
	return e.client == uint32(p.clientLow)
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
		var sv service
		sv.set(k)
		p.setService(s.services.acquire(&sv), s.hashSeed)
	}
	e := s.entries.at(id)
	*e = entry{client: uint32(p.clientLow), serviceID: p.serviceID, clientPort: p.clientPort, flagBits: p.familyBit | bitInUse}
	if p.familyBit == bitClientIPv6 {
		e.client = s.ipv6Clients.add(ipv6BytesOf(p.clientHigh, p.clientLow))
	}
	s.addToIndex(e, id, p.indexHash)
	return id, e
}

// freeEntry frees entry id and all that it holds.
func (s *shard) freeEntry(id uint32) {
	e := s.entries.at(id)
	s.wheelOf(e).remove(&s.entries, e)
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

// readKey copies e's key to k.
func (s *shard) readKey(e *entry, k *Key) {
	var client netip.Addr
	switch e.flagBits & (bitClientIPv4 | bitClientIPv6) {
	case bitClientIPv4:
		client = ipv4AddrOf(e.client)
	case bitClientIPv6:
		client = netip.AddrFrom16(*s.ipv6Clients.arena.at(e.client))
	}
	k.Client = netip.AddrPortFrom(client, e.clientPort)
	sv := s.services.at(e.serviceID)
	k.Virtual = sv.virtual.AddrPort
	k.Protocol = sv.protocol
	k.Template = sv.isTemplate
}

func (s *shard) keyOf(e *entry) (k Key) {
	s.readKey(e, &k)
	return k
}

// readRecord copies e, which has this id, to r. It reports whether e is alive.
func (s *shard) readRecord(e *entry, id uint32, r *Record, now time.Duration) bool {
	if e.flagBits&(bitInUse|bitEndMarker) != bitInUse {
		return false
	}
	until := e.expiresAt(now)
	if until <= now {
		return false
	}
	m := s.attrs.at(e.attrsID)
	s.readKey(e, &r.Key)
	r.Dest = s.dests.at(e.destID).AddrPort
	r.State = m.state
	r.Flags = m.flags
	r.FWMark = m.fwmark
	r.Timeout = m.timeout
	r.Version = Version{e.versionClock, m.versionNode}
	r.Remaining = until - now
	r.Deleted = e.isDeleted()
	r.Cookie = e.cookie
	r.Moved = false
	r.Source = netip.AddrPort{}
	r.Seq = nil
	r.PEName = ""
	r.PEData = nil
	if e.flagBits&bitHasExtraFields != 0 {
		x := s.extraFieldsByID[id]
		r.Source = x.source
		r.Seq = x.seq
		r.PEName = x.peName
		r.PEData = x.peData
	}
	return true
}

// extraFields holds the fields that few connections have. They are stored outside the
// entries, to keep the entries small.
type extraFields struct {
	source netip.AddrPort
	seq    *SeqPair
	peName string
	peData []byte
}

func (r *Record) hasExtraFields() bool {
	return r.Source.IsValid() || r.Seq != nil || r.PEName != "" || r.PEData != nil
}

// matches reports whether r has the same extra fields as f.
func (f *extraFields) matches(r *Record) bool {
	if f.source != r.Source || f.peName != r.PEName || !slices.Equal(f.peData, r.PEData) {
		return false
	}
	if f.seq == nil || r.Seq == nil {
		return f.seq == nil && r.Seq == nil
	}
	return *f.seq == *r.Seq
}

// setExtraFields stores r's extra fields for entry id, or removes the
// old ones if r has none.
func (s *shard) setExtraFields(id uint32, e *entry, r *Record) {
	if r.hasExtraFields() {
		if s.extraFieldsByID == nil {
			s.extraFieldsByID = map[uint32]extraFields{}
		}
		s.extraFieldsByID[id] = extraFields{r.Source, r.Seq, r.PEName, r.PEData}
		e.flagBits |= bitHasExtraFields
	} else if e.flagBits&bitHasExtraFields != 0 {
		delete(s.extraFieldsByID, id)
		e.flagBits &^= bitHasExtraFields
	}
}
