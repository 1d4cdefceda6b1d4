package capacity

import (
	"net/netip"
	"testing"
	"time"

	"saru/conntable"
	"saru/partition"
)

func TestPeerRepeatsEachBatchForItsOwnConnections(t *testing.T) {
	clients := planClientsInTurn(4)
	e := &echo{clients: clients, director: 3, node: 7}
	recordOf := func(client netip.AddrPort) []conntable.Record {
		r := conntable.Record{Version: conntable.Version{Clock: 1000, Node: 1}}
		r.Key.Client = client
		return []conntable.Record{r}
	}
	start := time.Now()
	if e.add(start, recordOf(clients.clientOf(41))) || e.add(start, recordOf(netip.AddrPortFrom(hostAddr(2), 4000))) {
		t.Error("another peer's connection or a probe is repeated")
	}
	// The first two are the datagrams of one batch.
	for i, at := range []time.Duration{0, batchSpread / 2, 2 * batchSpread} {
		e.add(start.Add(at), recordOf(clients.clientOf(uint32(40+4*i))))
	}
	if at, ok := e.nextDue(); !ok || at.Sub(start) != 15*time.Millisecond {
		t.Errorf("the batch is due after %v, %t", at.Sub(start), ok)
	}
	batch := e.takeBatch(nil)
	if len(batch) != 2 || batch[1].Key.Client != clients.clientOf(47) || batch[1].Version != (conntable.Version{Clock: 16_000, Node: 7}) {
		t.Errorf("the first batch is %+v", batch)
	}
	if batch = e.takeBatch(nil); len(batch) != 1 || batch[0].Key.Client != clients.clientOf(51) {
		t.Errorf("the second batch is %+v", batch)
	}
	if _, ok := e.nextDue(); ok {
		t.Error("a record is left")
	}
}

func TestConnectionsFallIntoTheDirectorsBucketsInTurn(t *testing.T) {
	division := &partition.Plan{Buckets: 8, Seed: 5, Default: partition.Division{Sense: partition.SrcPort}}
	owners := []int{2, 0, 0, 1, 2, 1, 1, 0}
	clients := planClientsByBucket(3, division, owners)
	for conn := range uint32(100_000) {
		bucket := division.Bucket(division.Default, clients.clientOf(conn), netip.AddrPortFrom(vip, servicePort))
		if owners[bucket] != int(conn%3) || clients.isMeasured(conn) != (owners[bucket] == 0) {
			t.Fatalf("connection %d is in bucket %d", conn, bucket)
		}
	}
}
