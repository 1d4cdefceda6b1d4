package lease

import (
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"saru/test/lib/sarulab"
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
	l := sarulab.NewFlooded(t, 3)
	start := func(n *sarulab.Node) { n.StartWith(nil, "prlimit", "--nofile=256:256") }
	start(l.Nodes[0])
	start(l.Nodes[1])
	l.AwaitBuckets("two share", l.SharedBy(2))
	stop := l.StartTraffic()
	defer stop()
	b := newBystander(l)
	mark := time.Now()
	var all sync.WaitGroup
	for _, limit := range limits {
		all.Go(func() { b.Cleanup(limit.exceed(b, 10*limit.value)) })
	}
	all.Wait()
	start(l.Nodes[2])
	l.AwaitBuckets("a newcomer shares", l.SharedBy(3))
	l.CheckSeamless("unauthenticated load", mark)
	var met map[string]uint64
	defer func() { t.Log(met) }()
	l.AwaitBuckets("all limits were met", func(map[string]int) bool {
		st, err := l.Nodes[0].Status()
		met = st.HitCountByLimit
		for _, limit := range limits {
			if err != nil || met[limit.name] == 0 {
				return false
			}
		}
		return true
	})
	mark = time.Now()
	l.Nodes[1].Kill()
	l.AwaitBuckets("the others have all", func(open map[string]int) bool { return open["d1"]+open["d3"] == 256 })
	l.CheckFailoverGap("a director dies under unauthenticated load", mark)
	stop()
	l.CheckNoDuplicates()
}

// The limits that are tested, counted and documented are the same.
func TestEveryTrafficLimitIsTestedCountedAndDocumented(t *testing.T) {
	var tested []string
	for _, limit := range limits {
		tested = append(tested, limit.name)
	}
	slices.Sort(tested)
	for _, path := range []struct{ file, line string }{
		{"../../../../docs/internals/strangers.md", `(?m)^\| .* \| ` + "`saru_limited_total\\{limit=\"(\\w+)\"\\}`" + ` \|$`},
		{"../../../../internal/saru/status.go", `(?m)^\t\t"(\w+)": `},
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
