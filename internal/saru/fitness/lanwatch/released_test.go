package lanwatch

import (
	"encoding/json"
	"net"
	"slices"
	"testing"

	"saru/internal/kernel/iproute"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

// A director in mode auto sent these, for flooding and against it.
func TestReleasedFloodVoteFormatIsStillRead(t *testing.T) {
	var got []floodVote
	for _, plain := range released.OpenDatagrams(t, released.Newest.Version+"/ballots", FloodVoteKeyPurpose) {
		var b floodVote
		if err := json.Unmarshal(plain, &b); err != nil {
			t.Fatal(err)
		}
		got = append(got, b)
	}
	votes := []floodVote{
		{AwaitsSamples: true},
		{ReceivesAllVotes: true, WantsSamples: true, AwaitsSamples: true},
		{ReceivesAllVotes: true, WantsSamples: true, FollowsSamples: true},
	}
	for _, want := range votes {
		want.ShareID = 1
		want.From = "d1"
		if !slices.Contains(got, want) {
			t.Errorf("the ballots are read as %+v, without %+v", got, want)
		}
	}
}

// Two directors of the cluster "web" broadcast these on eth1, each while it was the owner.
func TestReleasedOwnerMACsAreLearned(t *testing.T) {
	var owners *OwnerMACs
	released.ReplayFrames(t, released.Newest.Version+"/owner-macs", transport.NonHeartbeatEtherType, func() (err error) {
		owners, err = OpenOwnerMACs(&settings.Share{
			ClusterName: "web", ID: 1, Keys: released.Keyring(t), Interface: "eth0",
			OwnerNetwork: &settings.OwnerNetwork{Addresses: []iproute.Address{{Device: "eth1"}}},
		})
		return err
	})
	defer owners.Close()
	for _, mac := range []net.HardwareAddr{{2, 0, 0, 0, 1, 1}, {2, 0, 0, 0, 1, 2}} {
		testnet.Await(t, mac.String()+" is known as an owner's", func() bool { return owners.Has(mac) })
	}
}

// The captured votes lack the fields that only some hosts send.
func TestReleasedFields(t *testing.T) {
	released.CheckOffered(t, "fields", released.JSONFields(t, "vote", floodVote{}))
}
