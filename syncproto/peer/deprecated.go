package peer

import (
	"context"

	"saru/conntable"
)

// DropUnsayable is the former name of DropUnencodable.
//
// Deprecated: Use DropUnencodable.
const DropUnsayable = DropUnencodable

// DropGone is the former name of DropNotRetained.
//
// Deprecated: Use DropNotRetained.
const DropGone = DropNotRetained

// DropGroups is the former name of DropBadRecords.
//
// Deprecated: Use DropBadRecords.
const DropGroups = DropBadRecords

// DropPeers is the former name of DropTooManyPeers.
//
// Deprecated: Use DropTooManyPeers.
const DropPeers = DropTooManyPeers

// Receipt is the former name of ReceiptRequest.
//
// Deprecated: Use ReceiptRequest.
type Receipt = ReceiptRequest

// Agrees is the former name of MatchesSyncedPeers.
//
// Deprecated: Use MatchesSyncedPeers.
func (s *Session) Agrees() bool { return s.MatchesSyncedPeers() }

// Ask is the former name of RequestReceipts.
//
// Deprecated: Use RequestReceipts.
func (s *Session) Ask() uint64 { return s.RequestReceipts() }

// Asked is the former name of ReceiptRequests.
//
// Deprecated: Use ReceiptRequests.
func (s *Session) Asked() <-chan ReceiptRequest { return s.ReceiptRequests() }

// Give is the former name of SendReceipt.
//
// Deprecated: Use SendReceipt.
func (s *Session) Give(r ReceiptRequest) { s.SendReceipt(r) }

// Clashes is the former name of HasSeenOwnName.
//
// Deprecated: Use HasSeenOwnName.
func (s *Session) Clashes() bool { return s.HasSeenOwnName() }

// Compared is the former name of NextComparison.
//
// Deprecated: Use NextComparison.
func (s *Session) Compared() <-chan struct{} { return s.NextComparison() }

// Delivered is the former name of WaitDelivered.
//
// Deprecated: Use WaitDelivered.
func (s *Session) Delivered(ctx context.Context, name string) error {
	return s.WaitDelivered(ctx, name)
}

// Differ is the former name of DifferingPeers.
//
// Deprecated: Use DifferingPeers.
func (s *Session) Differ() []string { return s.DifferingPeers() }

// Doubted is the former name of UnverifiedPeerCount.
//
// Deprecated: Use UnverifiedPeerCount.
func (s *Session) Doubted() uint64 { return s.UnverifiedPeerCount() }

// FoundSent is the former name of NoteFoundAnnounced.
//
// Deprecated: Use NoteFoundAnnounced.
func (s *Session) FoundSent() { s.NoteFoundAnnounced() }

// Hearing is the former name of HasLivePeer.
//
// Deprecated: Use HasLivePeer.
func (s *Session) Hearing() bool { return s.HasLivePeer() }

// HearsSince is the former name of IsAuthorStillUp.
//
// Deprecated: Use IsAuthorStillUp.
func (s *Session) HearsSince(v conntable.Version) bool { return s.IsAuthorStillUp(v) }

// Misses is the former name of HasSilentOrUnsyncedPeer.
//
// Deprecated: Use HasSilentOrUnsyncedPeer.
func (s *Session) Misses() bool { return s.HasSilentOrUnsyncedPeer() }

// Namesake is the former name of NameConflict.
//
// Deprecated: Use NameConflict.
func (s *Session) Namesake() string { return s.NameConflict() }

// Unread is the former name of UnpulledPeers.
//
// Deprecated: Use UnpulledPeers.
func (s *Session) Unread() []string { return s.UnpulledPeers() }
