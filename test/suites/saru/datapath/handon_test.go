package datapath

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// The master's program forwards without a table, also after the loss of the ruleset. At a change to
// nftables a table takes the forwarding over, and the count goes on.
func TestMasterForwardsThroughFlushAndChangeOfBackend(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nmode = 'forward'\nbackend = 'auto'")
	master, other := l.Nodes[0], l.Nodes[1]
	master.Start()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	other.Start()
	l.AwaitBuckets("both share", l.SharedBy(2))
	master.AwaitBackend("bpf", "allow it")
	stop := l.StartTraffic()
	defer stop()
	hasTable := func() bool { return strings.Contains(l.RunIn(master.NS, "nft list tables"), "saru_forward") }
	var forwarded uint64
	awaitForwarding := func(what string) {
		t.Helper()
		since, before := time.Now(), forwarded
		l.Eventually(what, func() string {
			st, err := master.Status()
			if err != nil || st.Filter.ReadError != "" {
				return fmt.Sprint("no counters: ", err)
			}
			if st.Filter.ForwardedPackets < forwarded {
				t.Errorf("%s: the count has fallen from %d to %d", what, forwarded, st.Filter.ForwardedPackets)
			}
			forwarded = st.Filter.ForwardedPackets
			if arrived := len(l.Ledger.ArrivedAt(other.Name, since)); arrived < 200 || forwarded < before+200 {
				return fmt.Sprintf("%d datagrams were forwarded, and %d have arrived", forwarded-before, arrived)
			}
			return ""
		})
	}
	awaitForwarding("BPF forwards")
	if hasTable() {
		t.Error("the master's own packets pass a table that forwards")
	}

	l.RunIn(master.NS, "nft flush ruleset")
	awaitForwarding("BPF forwards after a flush")
	master.AwaitBackend("bpf", "allow it")

	l.Must(sarulab.InNamespace(master.NS, func() error { return addForeignTCFilter(tcActUnspec) }))
	master.AwaitBackend("nftables", "another tool has a tc program")
	awaitForwarding("nftables forwards")
	if !hasTable() {
		t.Error("no table forwards")
	}
	awaitAdmission(master)
	stop()
	l.CheckNoDuplicates()
}
