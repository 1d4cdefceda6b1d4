package membership

import (
	"time"

	"saru/internal/base/bytereader"
	"saru/partition"
)

// A messageReader adds the field types of this protocol to a bytereader.Reader, which fails
// only if the message is truncated.
type messageReader struct {
	bytereader.Reader
	// malformed is set if a field has an invalid value.
	malformed bool
}

func (r *messageReader) readEpoch() Epoch { return Epoch{r.Uint32(), r.Uint32(), r.Uint64()} }

// readSetWords reads the size of the bucket sets that follow, in 8-byte words, and reports
// whether it is in range.
func (r *messageReader) readSetWords() (int, bool) {
	w := int(r.Uint8())
	isInRange := w >= 1 && w <= MaxBuckets/64
	return w, r.Failed() || isInRange
}

// A Decoder parses messages. A message is valid until the next call, except for an
// assignment, which stays valid. The zero value is ready.
type Decoder struct {
	heartbeat Heartbeat
	ack       Ack
	fetch     Fetch
	challenge Challenge
	proof     Proof
	echoBuf   [MaxNodes]Echo
	voterBuf  [MaxNodes]NodeID
	namesByID map[NodeID]string
}

// Decode parses one message into new memory.
func Decode(b []byte) (Message, error) { return new(Decoder).Decode(b) }

// Decode parses one message. For a message of a version that it cannot read, it
// returns ErrVersion with a *Fetch that holds only the header.
func (d *Decoder) Decode(b []byte) (Message, error) {
	if len(b) < headerSize {
		return nil, ErrTruncated
	}
	r := messageReader{Reader: bytereader.New(b[2:])}
	h := Header{Share: r.Uint16(), Cluster: r.Uint32(), From: NodeID(r.Uint64()), Inc: r.Uint64()}
	switch Type(b[0]) {
	case TypeChallenge:
		d.challenge = (Challenge{h, NodeID(r.Uint64())})
		if r.Failed() {
			return nil, ErrTruncated
		}
		return &d.challenge, nil
	case TypeProof:
		d.proof = (Proof{h, NodeID(r.Uint64()), r.Uint64()})
		if r.Failed() {
			return nil, ErrTruncated
		}
		return &d.proof, nil
	}
	if b[1] < wireVersion || b[1] > newestReadableVersion {
		d.fetch = Fetch{Header: h}
		return &d.fetch, ErrVersion
	}
	var m Message
	ok := false
	switch Type(b[0]) {
	case TypeHeartbeat:
		m = &d.heartbeat
		ok = d.decodeHeartbeat(h, &r)
	case TypeAck:
		m = &d.ack
		ok = d.decodeAck(h, &r)
	case TypeAssign:
		m, ok = decodeAssignment(h, &r)
	case TypeFetch:
		d.fetch = Fetch{h, r.readEpoch()}
		m = &d.fetch
		ok = true
	}
	switch {
	case r.Failed():
		return nil, ErrTruncated
	case !ok || r.malformed:
		return nil, ErrMalformed
	}
	return m, nil
}

func (d *Decoder) decodeHeartbeat(h Header, r *messageReader) (ok bool) {
	d.heartbeat = Heartbeat{
		Header: h, N: r.Uint64(), Lease: time.Duration(r.Uint32()) * time.Microsecond, Shape: r.Uint64(), Host: r.Uint64(),
		Epoch: r.readEpoch(), Hash: r.Uint64(), Since: Epoch{Term: r.Uint32(), Counter: r.Uint32()},
		State: State(r.Uint8()), Seats: r.Uint8(), Flags: r.Uint16(), Weight: r.Uint16(), Reach: r.Uint8(),
	}
	hb := &d.heartbeat
	hb.Longer = r.Uint8()
	hb.Freeze = r.Uint32()
	hb.Words, ok = r.readSetWords()
	if !ok || hb.State > Left || hb.Lease > MaxLease {
		return false
	}
	hb.Open = r.readBucketSet(hb.Words, &partition.Set{})
	hb.Want = r.readBucketSet(hb.Words, &hb.Open)
	hb.Rest = r.readBucketSet(hb.Words, &hb.Open)
	n := int(r.Uint8())
	if !r.Failed() && (n < 1 || n > MaxName) {
		return false
	}
	name := r.Bytes(n)
	if r.Failed() {
		return false
	}
	hb.Name, ok = d.internName(h.From, name)
	if !ok {
		return false
	}
	n = int(r.Uint8())
	if n > MaxNodes {
		return false
	}
	for i := range n {
		d.voterBuf[i] = NodeID(r.Uint64())
	}
	hb.Voters = d.voterBuf[:n]
	n = int(r.Uint8())
	if n > MaxNodes {
		return false
	}
	for i := range n {
		d.echoBuf[i] = Echo{NodeID(r.Uint64()), r.Uint64(), r.Uint64()}
	}
	hb.Heard = d.echoBuf[:n]
	if hb.Flags&FlagPin != 0 {
		hb.Pin = Pin{r.Uint32(), NodeID(r.Uint64())}
	}
	if hb.Flags&FlagChange != 0 {
		hb.Change = Change{r.Uint64(), r.Uint64(), Step(r.Uint8())}
	}
	if hb.Flags&flagMore != 0 {
		hb.moreFlags = r.Uint16()
	}
	if hb.moreFlags&moreFlagMACs != 0 {
		hb.MACs = r.readMACs()
	}
	if hb.moreFlags&moreFlagStanding != 0 {
		hb.standing = standing{r.Uint8(), r.Uint16(), r.Uint32()}
	}
	if hb.moreFlags&moreFlagLAN != 0 {
		hb.LAN = r.readLANReport()
	}
	if hb.moreFlags&moreFlagAddressless != 0 {
		hb.addressless = addresslessShapes{r.Uint64(), r.Uint64(), r.Uint64()}
	}
	if hb.moreFlags&moreFlagPriority != 0 {
		hb.priority = r.readPriority()
	}
	if hb.Flags&flagPrimary != 0 {
		r.readPrimaryState(&hb.primary)
	}
	if hb.Flags&flagFile != 0 {
		hb.file = r.readFileReport()
	}
	if hb.Flags&flagPrimary != 0 && r.Len() > 0 {
		r.readTerm(&hb.primary)
	}
	if hb.Flags&flagPrimary == 0 && r.Len() > 0 {
		hb.forwarding = r.readForwarding()
	}
	return hb.Change.Step <= StepAsksBack
}

// internName returns name as a string, and reports whether it hashes to id. It allocates only
// for a new name.
func (d *Decoder) internName(id NodeID, name []byte) (string, bool) {
	if s, ok := d.namesByID[id]; ok {
		return s, s == string(name)
	}
	s := string(name)
	if ID(s) != id {
		return "", false
	}
	if d.namesByID == nil || len(d.namesByID) >= maxPeers {
		d.namesByID = map[NodeID]string{}
	}
	d.namesByID[id] = s
	return s, true
}

func (d *Decoder) decodeAck(h Header, r *messageReader) (ok bool) {
	d.ack = Ack{Header: h, To: NodeID(r.Uint64()), ToInc: r.Uint64(), N: r.Uint64(), Epoch: r.readEpoch(), Hash: r.Uint64()}
	d.ack.Words, ok = r.readSetWords()
	if ok {
		d.ack.Granted = r.readBucketSet(d.ack.Words, &partition.Set{})
		d.ack.Refused = r.readBucketSet(d.ack.Words, &d.ack.Granted)
	}
	if r.Len() > 0 && Consent(r.Rest()[0]) <= Objects {
		d.ack.Consent = Consent(r.Uint8())
	}
	return ok
}

func decodeAssignment(h Header, r *messageReader) (*Assignment, bool) {
	a := &Assignment{Header: h, Epoch: r.readEpoch(), Hash: r.Uint64(), Shape: r.Uint64()}
	a.Buckets = int(r.Uint16())
	seats := int(r.Uint8())
	if a.Buckets < 2 || a.Buckets > MaxBuckets {
		return nil, false
	}
	if seats < 1 || seats > MaxNodes {
		return nil, false
	}
	for range seats {
		a.Seats = append(a.Seats, Seat{NodeID(r.Uint64()), r.Uint64(), Epoch{Term: r.Uint32(), Counter: r.Uint32()}, r.Uint16()})
	}
	gone := int(r.Uint8())
	if gone > MaxNodes {
		return nil, false
	}
	for range gone {
		a.Gone = append(a.Gone, LostSeat{NodeID(r.Uint64()), Cause(r.Uint8())})
	}
	a.First = int(r.Uint16())
	owners := int(r.Uint16())
	if owners < 2 || owners%2 != 0 || owners > bucketsPerAssignmentPart || a.First+owners > a.Buckets {
		return nil, false
	}
	a.Owner = make([]uint8, owners)
	for i, v := range r.Bytes(owners / 2) {
		a.Owner[2*i] = v >> 4
		a.Owner[2*i+1] = v & 15
		if int(v>>4) >= seats || int(v&15) >= seats {
			return nil, false
		}
	}
	return a, r.Failed() || !a.hasAllOwners() || a.Hash == a.contentHash()
}
