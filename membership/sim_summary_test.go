package membership

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"
)

// A summary has the results of one profile's worlds.
type summary struct {
	worlds      int
	failedSeeds []uint64
	// aggregateFailure is the failure of a check over all worlds together, or is empty.
	aggregateFailure string
	excused          int
	overlap, gap     time.Duration
	moves, minMoves  int
	// heartbeats counts the heartbeats that were sent during faults.
	heartbeats int
	// faultSeconds is the duration of the faults, summed over all nodes.
	faultSeconds      float64
	maxHeartbeatRate  int
	maxAssignmentRate int
}

// searchResults has the results of this process's searches, by profile.
var searchResults struct {
	sync.Mutex
	sums map[string]*summary
}

// summaryOf returns a profile's summary. The caller holds searched.
func summaryOf(profile string) *summary {
	if searchResults.sums == nil {
		searchResults.sums = map[string]*summary{}
	}
	s := searchResults.sums[profile]
	if s == nil {
		s = &summary{}
		searchResults.sums[profile] = s
	}
	return s
}

// A run of many worlds ends with one table, which names all seeds that failed.
func TestMain(m *testing.M) {
	m.Run()
	if len(searchResults.sums) > 0 {
		fmt.Print(formatSummaries(searchResults.sums))
	}
}

func (s *summary) add(seed uint64, w *world) {
	s.worlds++
	if len(w.failures) > 0 {
		s.failedSeeds = append(s.failedSeeds, seed)
	}
	w.countMinMoves()
	s.excused += w.excusedOverlaps
	s.overlap, s.gap = max(s.overlap, w.longestOverlap), max(s.gap, w.longestGap)
	s.moves, s.minMoves = s.moves+w.moves, s.minMoves+w.minMoves
	w.setFaultPeriod(false)
	s.heartbeats, s.maxHeartbeatRate = s.heartbeats+w.availability.heartbeats, max(s.maxHeartbeatRate, w.maxHeartbeatRate)
	s.maxAssignmentRate = max(s.maxAssignmentRate, w.maxAssignmentRate)
	s.faultSeconds += w.faultsDuration.Seconds() * float64(len(w.nodes))
}

const legend = `gap: the longest without an acceptor, where somebody could have accepted; "-": not measured
moved: buckets that changed hands, and the fewest with which all could have come to the same shares
beats: heartbeats of a node in a second of trouble, on average, and the most
epochs: assignments made by one master in a second, at most
excused: times that two began to accept a bucket under a stated exception, and for how long at most while they heard each other
`

// formatSummaries prints the summaries, with the seeds that failed.
func formatSummaries(sums map[string]*summary) string {
	var b strings.Builder
	b.WriteString(legend)
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "profile\tworlds\tgap\tmoved\tbeats\tepochs\texcused\tfailed\tseeds")
	worlds, failed := 0, 0
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		s := sums[name]
		worlds, failed = worlds+s.worlds, failed+len(s.failedSeeds)
		gap := "-"
		if s.gap > 0 {
			gap = s.gap.Round(time.Millisecond).String()
		}
		slices.Sort(s.failedSeeds)
		fmt.Fprintf(t, "%s\t%d\t%s\t%d/%d\t%.0f/%d\t%d\t%d/%v\t%d\t%s\n", name, s.worlds, gap, s.moves, s.minMoves,
			float64(s.heartbeats)/max(s.faultSeconds, 1), s.maxHeartbeatRate, s.maxAssignmentRate, s.excused, s.overlap, len(s.failedSeeds), strings.Trim(fmt.Sprint(s.failedSeeds), "[]"))
	}
	t.Flush()
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		if wrong := sums[name].aggregateFailure; wrong != "" {
			fmt.Fprintf(&b, "%s FAILED: %s\n", name, wrong)
		}
	}
	if failed == 0 {
		fmt.Fprintf(&b, "%d worlds, none failed\n", worlds)
	} else {
		fmt.Fprintf(&b, "%d worlds, %d FAILED: see the last column\n", worlds, failed)
	}
	return b.String()
}
