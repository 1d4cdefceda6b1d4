package checkd

import (
	"os"
	"testing"

	"saru/internal/seal"
	"saru/ipvs"
	"saru/test/lib/released"
)

// The director is a cluster of one, because only a cluster counts discarded datagrams.
func TestReleasedMetricsStillExist(t *testing.T) {
	d := newDirector(t)
	d.write("key", seal.NewKey())
	d.configure("cluster = { listen = '127.0.0.10:PORT', peers = '127.0.0.10:PORT', key_file = 'DIR/key' }\n" + webService(1, "127.0.0.1"))
	d.must(d.start())
	released.CheckOffered(t, "metrics", released.Series(d.metrics()))
}

// A released checkd left this file. It owned the marks 1 to 3, an operator had drained
// server 1 of mark 1 and forced server 3 of mark 2 down, and maintenance_dir named web_2.
func TestReleasedStateFileIsStillRead(t *testing.T) {
	released.Since(released.V020).ForEach(t, testReleasedStateFile)
}

func testReleasedStateFile(t *testing.T, r released.Release) {
	d := newDirector(t)
	state, err := os.ReadFile("testdata/released/" + r.Version + "/checkd.state.json")
	d.must(err)
	d.write("c.state.json", string(state))
	d.write("maintenance/web_2", "")
	// Without DNS, only the state file knows the address of web_2.
	d.noDNS.Store(true)
	for _, mark := range []uint32{3, 9} {
		d.ipvsadm(ipvs.AddService, mark, 0, ipvs.Dest{})
	}
	d.configure(webService(1, "127.0.0.1-3 check=none") + webService(2, "127.0.0.1-3 check=none"))
	d.must(d.start())
	d.expectTable("1: 1=0 2=0 3=1; 2: 1=1 2=0 3=0; 9:")

	d.must(os.Remove(d.path("maintenance/web_2")))
	d.awaitTable("1: 1=0 2=1 3=1; 2: 1=1 2=1 3=0; 9:")
}

// A released checkd gave the clients to server 1, and barred server 2 as a second primary. Server 1
// has failed since, and the data of server 2 may be outdated.
func TestReleasedSecondPrimaryStaysOut(t *testing.T) {
	released.Since(released.V060).ForEach(t, func(t *testing.T, r released.Release) {
		d := newDirector(t)
		state, err := os.ReadFile("testdata/released/" + r.Version + "/primaries.state.json")
		d.must(err)
		d.write("c.state.json", string(state))
		d.setPrimaries(2)
		d.configure(databaseService("127.0.0.1-3"))
		d.must(d.start())
		d.awaitMoreRuns()
		d.expectTable("1: 1=0")
	})
}
