package scale

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"

	"saru/test/lib/need"
)

// A system is what runs on the directors: one of these constants, or the version of a release.
type system string

const (
	thisTree system = "tree"
	// kernelSync is the kernel's sync threads. At rest, keepalived starts them.
	kernelSync system = "kernel"
)

const allRows = "rest,proc,join,idle,new,active,restart,drain,delete"

var (
	sizesFlag   = flag.String("scale.sizes", "30000,300000,1000000", "numbers of connections")
	rowsFlag    = flag.String("scale.rows", allRows, "what to measure")
	systemsFlag = flag.String("scale.systems", "tree,kernel", "tree, kernel, or the newest release's number")
)

func TestMeasureScale(t *testing.T) {
	need.Measurement(t, "bench-scale")
	need.Guest(t, need.CountedClock)
	need.Programs(t, "keepalived")
	need.Prepared(t, "released")
	sizes := parseSizes(t)
	rows := parseRows(t)
	systems := parseSystems(t)

	if slices.Contains(rows, "rest") {
		var r report
		for _, sys := range systems {
			r.addColumn(t, string(sys), func(t *testing.T) { measureRest(newSite(t, sys, &r)) })
		}
		t.Logf("one director at rest, with %d connections\n%v", connsAtRest, &r)
	}
	if *rowsFlag == "rest" {
		return
	}
	var r report
	for _, size := range sizes {
		for _, sys := range systems {
			r.addColumn(t, fmt.Sprintf("%s:%d", sys, size), func(t *testing.T) { measureTable(newSite(t, sys, &r), size, rows) })
		}
	}
	t.Logf("by the number of connections\n%v", &r)
}

func parseSizes(t *testing.T) (sizes []int) {
	for text := range strings.SplitSeq(*sizesFlag, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 2 || size > maxTableSize {
			t.Fatalf("the size %q is not a number from 2 to %d", text, maxTableSize)
		}
		sizes = append(sizes, size)
	}
	return sizes
}

func parseRows(t *testing.T) []string {
	rows := strings.Split(*rowsFlag, ",")
	for _, row := range rows {
		if !slices.Contains(strings.Split(allRows, ","), row) {
			t.Fatalf("the row %q is unknown; choose among %s", row, allRows)
		}
	}
	return rows
}

func parseSystems(t *testing.T) (systems []system) {
	for name := range strings.SplitSeq(*systemsFlag, ",") {
		// A wrong name shall fail before the first measurement.
		findPrograms(t, system(name))
		systems = append(systems, system(name))
	}
	return systems
}

// A report is a table that is filled column by column.
type report struct {
	rows, columns []string
	cells         map[cellKey]string
}

type cellKey struct{ row, column string }

// addColumn runs measure as a subtest, so that a failure leaves the other columns whole.
func (r *report) addColumn(t *testing.T, name string, measure func(*testing.T)) {
	r.columns = append(r.columns, name)
	t.Run(name, measure)
}

// setCell fills a cell of the last column.
func (r *report) setCell(row, text string) {
	if r.cells == nil {
		r.cells = map[cellKey]string{}
	}
	if !slices.Contains(r.rows, row) {
		r.rows = append(r.rows, row)
	}
	r.cells[cellKey{row, r.columns[len(r.columns)-1]}] = text
}

func (r *report) String() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\t%s\n", strings.Join(r.columns, "\t"))
	for _, row := range r.rows {
		fmt.Fprint(w, row)
		for _, column := range r.columns {
			fmt.Fprint(w, "\t", r.cells[cellKey{row, column}])
		}
		fmt.Fprintln(w)
	}
	w.Flush()
	return text.String()
}
