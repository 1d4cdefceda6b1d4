package services

import "testing"

func TestIPVSConnectionsAreSummedOverProcessors(t *testing.T) {
	const table = `       Total Incoming Outgoing         Incoming         Outgoing
CPU    Conns  Packets  Packets            Bytes            Bytes
  0       1A       FF        0             3E80                0
  1        6       10        0              400                0
  ~       1C      100        0             4000                0

     Conns/s   Pkts/s   Pkts/s          Bytes/s          Bytes/s
           2        9        0              100                0
`
	if got := sumOverProcessors(table, ipvsConnectionsColumn); got != 0x20 {
		t.Errorf("%d connections, want 32", got)
	}
	if got := sumOverProcessors(table, ipvsIncomingPacketsColumn); got != 0x10f {
		t.Errorf("%d packets, want 271", got)
	}
}
