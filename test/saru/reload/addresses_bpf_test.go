package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"saru/partition/bpf"
	"saru/test/need"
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
	l := &addressLab{newModeLab(t, 2, "mode = 'auto'\nbackend = 'auto'"), map[*node]string{}}
	l.editConfig(fmt.Sprintf("[%q, %q]", vip4, vip6), addressesThatStay)
	l.setFlooding("on", l.nodes...)
	began := time.Now()
	l.must(bpf.Probe(bpf.Options{WithoutPerfmon: true}))
	t.Logf("loading the program takes %v", time.Since(began))
	loader, partner := l.nodes[0], l.nodes[1]
	conf, err := os.ReadFile(partner.conf)
	l.must(err)
	l.must(os.WriteFile(partner.conf, bytes.Replace(conf, []byte("backend = 'auto'"), []byte("backend = 'nftables'"), 1), 0o600))
	for _, n := range l.nodes {
		l.listByNode[n] = addressesThatStay
		n.start()
	}
	loader.awaitBackend("bpf", "")
	partner.awaitBackend("nftables", "")
	l.awaitBuckets("all share", l.sharedBy(2))
	for _, n := range l.nodes {
		n.await(usesMode("flood"))
	}
	defer l.startTraffic()()
	time.Sleep(time.Second)

	since := time.Now()
	eventsBefore := map[*node]string{}
	readEvents := func(n *node) string {
		events, err := n.saru("events")
		l.must(err)
		return events
	}
	for _, n := range l.nodes {
		eventsBefore[n] = readEvents(n)
	}
	for _, list := range []string{`["` + vip4 + `", "10.9.0.101"]`, addressesThatStay} {
		for _, n := range l.nodes {
			l.reloadAddresses(n, list)
		}
		// Queries would compete with the loads, so they wait.
		time.Sleep(3 * time.Second)
		if list != addressesThatStay {
			l.awaitAnswers(2, "10.9.0.101")
		}
	}
	loader.awaitBackend("bpf", "")
	for _, n := range l.nodes {
		n.awaitNoTrace("10.9.0.101")
		if events := readEvents(n); strings.Count(events, "cannot serve") > strings.Count(eventsBefore[n], "cannot serve") {
			t.Errorf("%s saw a director drop out:\n%s", n.name, events)
		}
		st, err := n.status()
		l.must(err)
		t.Logf("%s: ticks were late by up to %.0f ms", n.name, st.Engine.MaxTickDelayMS)
	}
	if s := l.logTraffic("four reloads", since); s.Lost > 0 || s.Sent == 0 {
		t.Errorf("the address that stays has lost %d of %d datagrams", s.Lost, s.Sent)
	}
	l.checkNoDuplicates()
}
