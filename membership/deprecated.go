package membership

import "time"

// These names were released, and have clearer ones now.

// Watch is the former name of LeaseWait.
//
// Deprecated: Use LeaseWait.
func Watch(lease time.Duration) time.Duration { return LeaseWait(lease) }

// Names is the former name of MatchesName.
//
// Deprecated: Use MatchesName.
func Names(name, node string) bool { return MatchesName(name, node) }

// From is the former name of SenderOf.
//
// Deprecated: Use SenderOf.
func From(m Message) NodeID { return SenderOf(m) }

// Gone is the former name of LostSeat.
//
// Deprecated: Use LostSeat.
type Gone = LostSeat

// Probe is the former name of Challenge.
//
// Deprecated: Use Challenge.
type Probe = Challenge

// TypeProbe is the former name of TypeChallenge.
//
// Deprecated: Use TypeChallenge.
const TypeProbe = TypeChallenge

// Give is the former name of AnnounceHalfOpen.
//
// Deprecated: Use AnnounceHalfOpen.
const Give = AnnounceHalfOpen

// Gone is the former name of HasLeft.
//
// Deprecated: Use HasLeft.
func (c *Core) Gone() bool { return c.HasLeft() }

// Next is the former name of NextWake.
//
// Deprecated: Use NextWake.
func (c *Core) Next() time.Duration { return c.NextWake() }

// Frame is the former name of NoteFrame.
//
// Deprecated: Use NoteFrame.
func (c *Core) Frame(now time.Duration, m Message) { c.NoteFrame(now, m) }

// Foreign is the former name of NoteUnknownVersion.
//
// Deprecated: Use NoteUnknownVersion.
func (c *Core) Foreign(now time.Duration, m Message) { c.NoteUnknownVersion(now, m) }

// Stranger is the former name of NoteAddressConflict.
//
// Deprecated: Use NoteAddressConflict.
func (c *Core) Stranger(now time.Duration) { c.NoteAddressConflict(now) }

// Lost is the former name of NoteTableReplaced.
//
// Deprecated: Use NoteTableReplaced.
func (c *Core) Lost(now time.Duration) { c.NoteTableReplaced(now) }

// Punctual is the former name of PunctualPeers.
//
// Deprecated: Use PunctualPeers.
func (c *Core) Punctual() (peers int) { return c.PunctualPeers() }

// Leads is the former name of IsMaster.
//
// Deprecated: Use IsMaster.
func (c *Core) Leads() bool { return c.IsMaster() }
