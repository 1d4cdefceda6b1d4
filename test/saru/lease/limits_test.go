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

// limits lists saru's limits on unauthenticated traffic. Each also has a line in countLimitHits
// in internal/saru/status.go, and one in the table of docs/internals/strangers.md. exceed puts the given
// load on d1, and returns a function that ends the load.
var limits = []struct {
	name   string
	value  int
	exceed func(b *bystander, count int) (release func())
}{
	{"metrics_connections", 16, (*bystander).holdMetricsConns},
	{"metrics_requests", 10, (*bystander).floodMetricsRequests},
	{"gossip_connections", 64, (*bystander).holdGossipConns},
	{"gossip_datagrams", 100, (*bystander).floodGossipPort},
	{"unknown_senders", 64, (*bystander).forgeHeartbeats},
	{"foreigners", 16, (*bystander).sendForeignHeartbeats},
	{"claimants", 16, (*bystander).claimVIP},
	{"lan_messages", 1000, (*bystander).floodARPRequests},
	{"start_delay", 1, (*bystander).poseAsDirector},
}

// A host without the key puts ten times each limit on d1. It hits every limit, and is counted.
// Clients lose nothing, a new director takes its share, and the directors still notice a dead
// one although they have few file descriptors.
func TestUnauthenticatedFloodIsLimitedWithoutHarmingClients(t *testing.T) {
	l := newLab(t, 3, "")
	start := func(n *node) { n.startWith(nil, "prlimit", "--nofile=256:256") }
	start(l.nodes[0])
	start(l.nodes[1])
	l.awaitBuckets("two share", l.sharedBy(2))
	stop := l.startTraffic()
	defer stop()
	b := l.newBystander()
	mark := time.Now()
	var all sync.WaitGroup
	for _, limit := range limits {
		all.Go(func() { b.Cleanup(limit.exceed(b, 10*limit.value)) })
	}
	all.Wait()
	start(l.nodes[2])
	l.awaitBuckets("a newcomer shares", l.sharedBy(3))
	l.checkSeamless("unauthenticated load", mark)
	var met map[string]uint64
	defer func() { t.Log(met) }()
	l.awaitBuckets("all limits were met", func(map[string]int) bool {
		st, err := l.nodes[0].status()
		met = st.HitCountByLimit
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
	l.awaitBuckets("the others have all", func(open map[string]int) bool { return open["d1"]+open["d3"] == 256 })
	l.checkFailoverGap("a director dies under unauthenticated load", mark)
	stop()
	l.checkNoDuplicates()
}

// The limits that are tested, counted and documented are the same.
func TestEveryTrafficLimitIsTestedCountedAndDocumented(t *testing.T) {
	var tested []string
	for _, limit := range limits {
		tested = append(tested, limit.name)
	}
	slices.Sort(tested)
	for _, path := range []struct{ file, line string }{
		{"../../docs/internals/strangers.md", `(?m)^\| .* \| ` + "`saru_limited_total\\{limit=\"(\\w+)\"\\}`" + ` \|$`},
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
