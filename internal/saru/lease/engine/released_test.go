package engine

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"sync/atomic"
	"testing"

	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
	"saru/test/lib/released"
)

// The texts of these errors are keys of engine.drops in the released JSON status.
func TestReleasedDropReasonsKeepTheirText(t *testing.T) {
	for err, key := range map[error]string{
		seal.ErrTooShort:        "shorter than a sealed datagram",
		seal.ErrVersion:         "unknown seal version",
		seal.ErrUnknownKey:      "sealed with a key that is not in the keyring",
		seal.ErrForged:          "does not open: forged or damaged",
		seal.ErrReplay:          "replayed or too old",
		membership.ErrTruncated: "truncated message",
		membership.ErrVersion:   "message of another version",
		membership.ErrMalformed: "malformed message",
	} {
		if err.Error() != key {
			t.Errorf("the key %q has become %q", key, err)
		}
	}
}

// A director revoked the lease that a silent peer had earned with the captured heartbeat. The peer's
// filter obeys only if both versions compute the same token, and put it into the same frame.
func TestReleasedRevocationIsUnchanged(t *testing.T) {
	m, err := membership.Decode(released.OpenDatagrams(t, released.Newest.Version+"/revoked-heartbeat", transport.HeartbeatKeyPurpose)[0])
	if err != nil {
		t.Fatal(err)
	}
	heartbeat := m.(*membership.Heartbeat)
	want := released.Datagrams(t, released.Newest.Version+"/revocation")[0]
	share := settings.Share{Keys: released.Keyring(t), SharedMAC: want[:6], BindAddr: netip.MustParseAddrPort("10.9.0.2:7946")}
	paths := []*transport.Path{{FD: -1, EthernetHeader: want[:transport.EthernetHeaderSize]}}
	sealed := released.Datagrams(t, released.Newest.Version+"/revoked-heartbeat")[0]
	if _, _, _, err := seal.NewOpener(share.Keys, transport.HeartbeatKeyPurpose).Open(nil, sealed); err != nil {
		t.Fatal(err)
	}
	// Once another key seals, only the seed gives the release's token.
	share.Keys.Replace(parseKeys(t, seal.NewKey()+"\n"+released.Key+"\nseed "+released.Key))
	revoker := newLeaseRevoker(&share, paths, new(atomic.Uint32))
	revoker.notePeerHeartbeat(0, heartbeat)
	revoker.revokeEndedLeases(2*heartbeat.Lease, map[membership.NodeID]peerAddresses{
		heartbeat.From: {udpAddr: netip.MustParseAddrPort("10.9.0.3:7947")},
	})
	if got := revoker.frames[heartbeat.From][0]; !bytes.Equal(got, want) {
		t.Errorf("the frame is now\n%x, want\n%x", got, want)
	}
	revoker.setOwnToken(heartbeat.Inc, heartbeat.N)
	if got, want := revoker.ownToken.Load(), binary.BigEndian.Uint32(want[tokenOffset:]); got != want {
		t.Errorf("this director obeys the token %x, and the release sends %x", got, want)
	}
}
