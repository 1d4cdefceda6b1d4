package arp

import (
	"slices"
	"testing"

	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

// A director in mode auto sent these samples, an ARP reply and a neighbour advertisement. Flooding
// begins only if the other directors recognize their sender.
func TestReleasedSamplesNameTheirSender(t *testing.T) {
	sharedMAC := [6]byte{2, 0x73, 10, 9, 0, 100}
	sender := [6]byte{2, 0, 0, 0, 0, 1}
	var conn *SampleConn
	released.ReplayWholeFrames(t, released.Newest.Version+"/samples", func() error {
		port, err := new(Agents).Open(Config{Device: "eth1"})
		if err != nil {
			return err
		}
		t.Cleanup(func() { port.Close() })
		conn, err = port.OpenSampleConn(sharedMAC)
		return err
	})
	defer conn.Close()
	testnet.Await(t, "the ARP reply names its sender", func() bool { return slices.Contains(conn.ReadSenders(true), sender) })
	testnet.Await(t, "the advertisement names its sender", func() bool { return slices.Contains(conn.ReadSenders(false), sender) })
}
