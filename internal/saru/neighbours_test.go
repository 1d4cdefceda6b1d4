package saru

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/saru/settings"
	"saru/test/need"
	"saru/test/testnet"
)

// At a failover all shares get their clients at once.
func TestSharesAskForMissingNeighboursOnceTogether(t *testing.T) {
	need.Kernel(t, need.Plain)
	// The kernel sends nothing of its own after its first request for each of two dead hosts.
	const script = `ip link add eth0 type veth peer name switch
		ip link set eth0 addrgenmode none; ip link set switch up; ip link set eth0 up
		ip addr add 10.9.0.2/24 dev eth0
		echo 600000 >/proc/sys/net/ipv4/neigh/eth0/retrans_time_ms
		ip neigh add 10.9.0.21 dev eth0 use nud none; ip neigh add 10.9.0.22 dev eth0 use nud none`
	err := testnet.Within(testnet.NewNamespace(t), func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var retrier neighbourRetrier
		now := time.Now()
		for _, want := range []uint64{4, 6} {
			for range settings.MaxShares {
				retrier.retry(now, "eth0")
			}
			link, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			if got := link.Attrs().Statistics.TxPackets; got != want {
				return fmt.Errorf("%d requests were sent, want %d", got, want)
			}
			now = now.Add(time.Second)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
