package main

import (
	"os"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

// limits are what strangers can take of saru. Each has a line in
// internal/saru/status.go, where it is named, and one in the table of
// docs/reference.md. try asks d1 for so much, ten times the limit, and returns
// what ends it.
var limits = []struct {
	name string
	most int
	try  func(b *bystander, many int) (release func())
}{
	{"metrics_connections", 16, (*bystander).scrapers},
	{"metrics_requests", 10, (*bystander).scrapes},
	{"gossip_connections", 64, (*bystander).gossipers},
	{"gossip_datagrams", 100, (*bystander).gossip},
	{"unknown_senders", 64, (*bystander).forge},
	{"foreigners", 16, (*bystander).foreigners},
	{"claimants", 16, (*bystander).claimants},
	{"lan_messages", 1000, (*bystander).ask},
	{"start_delay", 1, (*bystander).serve},
}

// Whoever asks d1 for ten times of everything that strangers can take meets the
// limits and is counted. Clients lose nothing, a newcomer takes its share, and the
// directors, which have few descriptors, still notice a dead one.
func TestLimits(t *testing.T) {
	l := newLab(t, 3, "")
	start := func(n *node) { n.startWith(nil, "prlimit", "--nofile=256:256") }
	start(l.nodes[0])
	start(l.nodes[1])
	l.until("two share", l.shared(2))
	stop := l.traffic()
	defer stop()
	b := l.bystander()
	mark := time.Now()
	var all sync.WaitGroup
	for _, limit := range limits {
		all.Go(func() { b.Cleanup(limit.try(b, 10*limit.most)) })
	}
	all.Wait()
	start(l.nodes[2])
	l.until("a newcomer shares", l.shared(3))
	l.seamless("strangers", mark)
	var met map[string]uint64
	defer func() { t.Log(met) }()
	l.until("all limits were met", func(map[string]int) bool {
		st, err := l.nodes[0].status()
		met = st.Limited
		for _, limit := range limits {
			if err != nil || met[limit.name] == 0 {
				return false
			}
		}
		return true
	})
	mark = time.Now()
	l.nodes[1].signal(syscall.SIGKILL)
	l.nodes[1].wait()
	l.until("the others have all", func(open map[string]int) bool { return open["d1"]+open["d3"] == 256 })
	l.soon("a director dies beside strangers", mark)
	stop()
	l.neverTwice()
}

// The limits that are tested, counted and documented are the same.
func TestLimitsAreListed(t *testing.T) {
	var tested []string
	for _, limit := range limits {
		tested = append(tested, limit.name)
	}
	slices.Sort(tested)
	for _, path := range []struct{ file, line string }{
		{"../../docs/reference.md", `(?m)^\| .* \| ` + "`saru_limited_total\\{limit=\"(\\w+)\"\\}`" + ` \|$`},
		{"../../internal/saru/status.go", `(?m)^\t\t"(\w+)": `},
	} {
		text, err := os.ReadFile(path.file)
		if err != nil {
			t.Fatal(err)
		}
		var listed []string
		for _, m := range regexp.MustCompile(path.line).FindAllSubmatch(text, -1) {
			listed = append(listed, string(m[1]))
		}
		if slices.Sort(listed); !slices.Equal(listed, tested) {
			t.Errorf("%s lists %v; tested are %v", path.file, listed, tested)
		}
	}
}
