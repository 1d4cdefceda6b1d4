package lanwatch

import (
	"net"
	"testing"

	"saru/internal/kernel/iproute"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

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
