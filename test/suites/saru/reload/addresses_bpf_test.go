package reload

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"saru/partition/bpf"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Each change of the addresses loads a new BPF program, which keeps the kernel's verifier busy for
// about a lease. The guest's only processor must send the heartbeats meanwhile. The test needs the
// counted clock, because only there the default lease lapses for no other reason.
//
// Only one director of a pair loads programs. The verifier cannot be preempted for 50 ms, and as much
// real-time work follows it. Several directors on the one processor would add these up to a lease,
// which directors on their own machines cannot.
func TestAddressChangeUnderBPFKeepsLeasesOnOneProcessor(t *testing.T) {
	need.Guest(t, need.CountedClock)
	need.BPF(t)
	l := &sarulab.ChangingAddresses{ClientLAN: sarulab.NewClientLAN(t, 2, "mode = 'forward'\nbackend = 'auto'"), ListByNode: map[*sarulab.Node]string{}}
	l.EditConfig(fmt.Sprintf("[%q, %q]", sarulab.VIP4, sarulab.VIP6), sarulab.AddressesThatStay)
	l.SetFlooding("on", l.Nodes...)
	began := time.Now()
	l.Must(bpf.Probe(bpf.Options{WithoutPerfmon: true}))
	t.Logf("loading the program takes %v", time.Since(began))
	loader, partner := l.Nodes[0], l.Nodes[1]
	conf, err := os.ReadFile(partner.Conf)
	l.Must(err)
	l.Must(os.WriteFile(partner.Conf, bytes.Replace(conf, []byte("backend = 'auto'"), []byte("backend = 'nftables'"), 1), 0o600))
	for _, n := range l.Nodes {
		l.ListByNode[n] = sarulab.AddressesThatStay
		n.Start()
	}
	loader.AwaitBackend("bpf", "")
	partner.AwaitBackend("nftables", "")
	l.AwaitBuckets("all share", l.SharedBy(2))
	defer l.StartTraffic()()
	time.Sleep(time.Second)

	since := time.Now()
	eventsBefore := map[*sarulab.Node]string{}
	readEvents := func(n *sarulab.Node) string {
		events, err := n.Saru("events")
		l.Must(err)
		return events
	}
	for _, n := range l.Nodes {
		eventsBefore[n] = readEvents(n)
	}
	for _, list := range []string{`["` + sarulab.VIP4 + `", "10.9.0.101"]`, sarulab.AddressesThatStay} {
		for _, n := range l.Nodes {
			l.ReloadAddresses(n, list)
		}
		// Queries would compete with the loads, so they wait.
		time.Sleep(3 * time.Second)
		if list != sarulab.AddressesThatStay {
			l.AwaitAnswers(2, "10.9.0.101")
		}
	}
	loader.AwaitBackend("bpf", "")
	for _, n := range l.Nodes {
		awaitNoTrace(n, "10.9.0.101")
		if events := readEvents(n); strings.Count(events, "cannot serve") > strings.Count(eventsBefore[n], "cannot serve") {
			t.Errorf("%s saw a director drop out:\n%s", n.Name, events)
		}
		st, err := n.Status()
		l.Must(err)
		t.Logf("%s: ticks were late by up to %.0f ms", n.Name, st.Engine.MaxTickDelayMS)
	}
	if s := l.LogTraffic("four reloads", since); s.Lost > 0 || s.Sent == 0 {
		t.Errorf("the address that stays has lost %d of %d datagrams", s.Lost, s.Sent)
	}
	l.CheckNoDuplicates()
}
