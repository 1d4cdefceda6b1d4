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
	worlds        int
	failed        []uint64 // seeds
	wrong         string   // all worlds together, if they are judged so
	excused       int
	overlap, gap  time.Duration
	moved, fewest int
	beats         int     // in trouble
	seconds       float64 // of trouble, of all nodes together
	busiest       int
	rushed        int
}

// searched has the results of this process's searches, by profile.
var searched struct {
	sync.Mutex
	sums map[string]*summary
}

// summaryOf returns a profile's summary. The caller holds searched.
func summaryOf(profile string) *summary {
	if searched.sums == nil {
		searched.sums = map[string]*summary{}
	}
	s := searched.sums[profile]
	if s == nil {
		s = &summary{}
		searched.sums[profile] = s
	}
	return s
}

// A run of many worlds ends with one table, which names all seeds that failed.
func TestMain(m *testing.M) {
	m.Run()
	if len(searched.sums) > 0 {
		fmt.Print(table(searched.sums))
	}
}

func (s *summary) add(seed uint64, w *world) {
	s.worlds++
	if len(w.bad) > 0 {
		s.failed = append(s.failed, seed)
	}
	w.count()
	s.excused += w.exempt
	s.overlap, s.gap = max(s.overlap, w.worst), max(s.gap, w.worstGap)
	s.moved, s.fewest = s.moved+w.moved, s.fewest+w.fewest
	w.hard(false)
	s.beats, s.busiest = s.beats+w.service.beats, max(s.busiest, w.busiest)
	s.rushed = max(s.rushed, w.rushed)
	s.seconds += w.hardFor.Seconds() * float64(len(w.nodes))
}

const legend = `gap: the longest without an acceptor, where somebody could have accepted; "-": not judged
moved: buckets that changed hands, and the fewest with which all could have come to the same shares
beats: heartbeats of a node in a second of trouble, on average, and the most
epochs: assignments made by one master in a second, at most
excused: times that two began to accept a bucket under a stated exception, and for how long at most while they heard each other
`

// table prints the summaries, with the seeds that failed.
func table(sums map[string]*summary) string {
	var b strings.Builder
	b.WriteString(legend)
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "profile\tworlds\tgap\tmoved\tbeats\tepochs\texcused\tfailed\tseeds")
	worlds, failed := 0, 0
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		s := sums[name]
		worlds, failed = worlds+s.worlds, failed+len(s.failed)
		gap := "-"
		if s.gap > 0 {
			gap = s.gap.Round(time.Millisecond).String()
		}
		slices.Sort(s.failed)
		fmt.Fprintf(t, "%s\t%d\t%s\t%d/%d\t%.0f/%d\t%d\t%d/%v\t%d\t%s\n", name, s.worlds, gap, s.moved, s.fewest,
			float64(s.beats)/max(s.seconds, 1), s.busiest, s.rushed, s.excused, s.overlap, len(s.failed), strings.Trim(fmt.Sprint(s.failed), "[]"))
	}
	t.Flush()
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		if wrong := sums[name].wrong; wrong != "" {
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
