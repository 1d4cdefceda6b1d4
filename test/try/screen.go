package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A view is all that the screen shows.
type view struct {
	totals
	hasIPVS   bool
	dir       string
	directors []director
	servers   []string
	// started is set once all connections have been open.
	started bool
	// notice is a countdown or a refusal, and takes the headline's place.
	notice string
	// asksForDrain is set between the key d and the director's number.
	asksForDrain bool
	// While showsStatus is set, the screen shows status, the output of "saru status".
	showsStatus bool
	status      string
}

type director struct {
	name  string
	state directorState
}

type directorState string

const (
	starting directorState = "starts"
	serving  directorState = "serves"
	drained  directorState = "drained"
	off      directorState = "no power"
)

// A style has the parameters of the terminal's SGR sequence.
type style string

const (
	plain  style = ""
	bold   style = "1"
	faint  style = "2"
	green  style = "1;32"
	yellow style = "33"
	red    style = "1;31"
	// solid makes a row of # one bar, in any locale.
	solid style = "32;42"
)

// A rank says which lines a low terminal keeps: those with the lowest.
type rank int

const (
	rankHeadline rank = iota
	rankKeys
	rankWarning
	rankDirectors
	rankDetail
	rankHistory
	rankSpace
)

type span struct {
	style style
	text  string
}

type line struct {
	rank  rank
	spans []span
}

func newLine(r rank, s style, text string) line { return line{r, []span{{s, text}}} }

var (
	emptyLine = line{rank: rankSpace}
	gapLegend = fmt.Sprintf("Gap: how long new connections, one every %s, went unanswered.", formatMilliseconds(attemptInterval))
)

const waitLegend = "Longest wait: on an open connection, with TCP's retransmission timer."

// layOut returns the screen's lines. They fit into 80 columns and 24 rows, and each part keeps
// its rows whatever happens.
func layOut(v view) []line {
	if v.showsStatus {
		var lines []line
		for text := range strings.Lines(v.status) {
			lines = append(lines, newLine(rankDetail, plain, strings.TrimRight(text, "\n")))
		}
		return append(lines, emptyLine, newLine(rankDetail, faint, "Configurations and logs, until you quit: "+v.dir), listKeys(v))
	}
	return slices.Concat(
		describeSite(v),
		[]line{emptyLine, chooseHeadline(v), emptyLine},
		listDirectors(v),
		[]line{emptyLine},
		listResults(v),
		[]line{newLine(rankDetail, faint, gapLegend), newLine(rankHistory, faint, waitLegend), emptyLine, listKeys(v)},
	)
}

func describeSite(v view) []line {
	if v.hasIPVS {
		return []line{newLine(rankDetail, plain, "Three directors share "+service+", with IPVS, saru, syncd and checkd.")}
	}
	return []line{
		newLine(rankDetail, plain, "Three directors share "+service+", with saru alone, and answer themselves."),
		newLine(rankWarning, yellow, "This kernel has no IPVS, so a connection ends when its director changes."),
		newLine(rankWarning, yellow, "'make demo' boots a kernel with IPVS, on which the connections survive."),
	}
}

func chooseHeadline(v view) line {
	switch {
	case v.notice != "":
		return newLine(rankHeadline, bold, v.notice)
	case len(v.results) == 0:
		return newLine(rankHeadline, bold, "Starting the cluster that 'saru init' sets up ...")
	}
	r := v.results[len(v.results)-1]
	if r.final && r.survived == r.open {
		return newLine(rankHeadline, green, describeResult(r))
	}
	return newLine(rankHeadline, bold, describeResult(r))
}

func describeResult(r result) string {
	if !r.final {
		doing := map[action]string{cut: "Cutting the power of", restore: "Booting", drain: "Draining", undrain: "Undraining"}
		return fmt.Sprintf("%s %s, and measuring ...", doing[r.action], r.director)
	}
	gap := "no gap"
	if r.gap > 0 {
		gap = "gap " + formatMilliseconds(r.gap)
	}
	return fmt.Sprintf("%s %s: %s, %d of %d connections survived.", r.director, r.action, gap, r.survived, r.open)
}

func listDirectors(v view) []line {
	lines := []line{newLine(rankDirectors, faint, "DIRECTOR  STATE     OPEN CONNECTIONS")}
	for _, d := range v.directors {
		n := v.byNode[d.name]
		lines = append(lines, line{rankDirectors, []span{
			{plain, fmt.Sprintf("%-10s", d.name)},
			{map[directorState]style{off: red, drained: yellow}[d.state], fmt.Sprintf("%-10s", d.state)},
			{plain, fmt.Sprintf("%3d  ", n)},
			{solid, strings.Repeat("#", (n+1)/2)},
		}})
	}
	sum := fmt.Sprintf("%-20s%3d  ", "all", v.open)
	if len(v.servers) > 0 {
		sum += "to real servers " + formatCounts(v, v.servers) + "; "
	}
	return append(lines, newLine(rankDetail, plain, sum+fmt.Sprintf("%d lost so far", v.lost)))
}

func listResults(v view) []line {
	const columns = "%-20s%-10s%-14s%s"
	lines := []line{newLine(rankHistory, faint, fmt.Sprintf(columns, "CHANGE", "GAP", "SURVIVED", "LONGEST WAIT"))}
	for _, r := range v.results {
		if !r.final {
			continue
		}
		gap := "none"
		if r.gap > 0 {
			gap = formatMilliseconds(r.gap)
		}
		lines = append(lines, newLine(rankHistory, plain, fmt.Sprintf(columns,
			r.director+" "+string(r.action), gap, fmt.Sprintf("%d of %d", r.survived, r.open), formatMilliseconds(r.longestWait))))
	}
	for len(lines) < keptChanges+2 {
		lines = append(lines, emptyLine)
	}
	return lines
}

func listKeys(v view) line {
	keys := [][2]string{{"q", "quit"}, {"1 2 3", "cut or restore"}, {"d", "drain or undrain"}, {"s", "saru status"}}
	switch {
	case v.asksForDrain:
		keys = [][2]string{keys[0], {"1 2 3", "which director to drain or undrain"}, {"d", "none"}}
	case !v.started:
		keys = [][2]string{keys[0], keys[3]}
	}
	if v.showsStatus && !v.asksForDrain {
		keys[len(keys)-1][1] = "back"
	}
	l := line{rank: rankKeys}
	for _, k := range keys {
		l.spans = append(l.spans, span{bold, "[" + k[0] + "]"}, span{plain, " " + k[1] + "  "})
	}
	return l
}

// describeShares is the table of directors in one line.
func describeShares(v view) string {
	var names []string
	for _, d := range v.directors {
		names = append(names, d.name)
	}
	text := fmt.Sprintf("%d connections are open: %s", v.open, formatCounts(v, names))
	if len(v.servers) > 0 {
		text += "; real servers " + formatCounts(v, v.servers)
	}
	return text + "."
}

func formatCounts(v view, nodes []string) string {
	var parts []string
	for _, name := range nodes {
		parts = append(parts, fmt.Sprintf("%s: %d", name, v.byNode[name]))
	}
	return strings.Join(parts, ", ")
}

// formatMilliseconds rounds up, so that no wait reads as zero.
func formatMilliseconds(d time.Duration) string {
	return fmt.Sprintf("%d ms", (d + time.Millisecond - 1).Milliseconds())
}

func formatPlain(lines []line) string {
	var b strings.Builder
	for _, l := range lines {
		for _, s := range l.spans {
			b.WriteString(s.text)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// render returns the rows for a terminal of that size. Lines are cut at the right edge, and the
// least important ones are left out, the lowest first.
func render(lines []line, width, height int, colored bool) []string {
	lines = slices.Clone(lines)
	for len(lines) > height {
		worst := slices.MaxFunc(lines, func(a, b line) int { return cmp.Compare(a.rank, b.rank) }).rank
		i := len(lines) - 1
		for lines[i].rank != worst {
			i--
		}
		lines = slices.Delete(lines, i, i+1)
	}
	rows := make([]string, len(lines))
	for i, l := range lines {
		room := width
		for _, s := range l.spans {
			runes := []rune(s.text)
			text := string(runes[:min(room, len(runes))])
			room -= min(room, len(runes))
			if colored && s.style != plain && text != "" {
				text = "\x1b[" + string(s.style) + "m" + text + "\x1b[m"
			}
			rows[i] += text
		}
	}
	return rows
}
