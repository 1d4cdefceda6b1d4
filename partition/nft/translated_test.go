package nft_test

import (
	"fmt"
	"net"
	"testing"
	"time"
)

// A published port gives a datagram another destination before the input hook.
func TestTranslatedFragmentsReachOnlyTheirOwner(t *testing.T) {
	cfg := testConfig(time.Minute)
	w := newNetwork(t, 2, cfg)
	w.pinSharedMAC()
	w.renewLeases(1)
	for _, d := range w.directors {
		d.run("ip address add 172.17.0.2/32 dev lo")
		d.run("nft add table ip docker { chain published { type nat hook prerouting priority dstnat ; ip protocol udp dnat to 172.17.0.2 ; } ; }")
		var server net.PacketConn
		d.do(func() (err error) {
			server, err = net.ListenPacket("udp4", fmt.Sprintf("172.17.0.2:%d", port))
			return err
		})
		d.countDatagrams(server)
	}
	ps := sourcePorts(40)
	w.checkDivided(cfg, ps, w.sendMany(ps, 3000))
}
