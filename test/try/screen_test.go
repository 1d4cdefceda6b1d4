package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func exampleView() view {
	return view{
		hasIPVS: true, started: true, servers: []string{"r1", "r2"},
		directors: []director{{"d1", serving}, {"d2", off}, {"d3", serving}},
		totals: totals{
			open: 100, byNode: map[string]int{"d1": 53, "d3": 47, "r1": 51, "r2": 49},
			results: []result{{"d2", cut, true, 304 * time.Millisecond, 100, 100, 620 * time.Millisecond}},
		},
	}
}

// fullestViews have the longest texts and the most lines.
func fullestViews() (views []view) {
	for _, hasIPVS := range []bool{true, false} {
		v := exampleView()
		v.hasIPVS, v.lost, v.byNode["d1"] = hasIPVS, 99999, 100
		v.results = slices.Repeat([]result{{"d2", cut, true, time.Minute, 100, 100, silenceLimit}}, keptChanges)
		views = append(views, v)
		v.results, v.asksForDrain = append(v.results, result{director: "d1", action: drain}), true
		views = append(views, v)
	}
	return views
}

func TestScreenAfterPowerCut(t *testing.T) {
	const want = `Three directors share 10.9.0.100:80, with IPVS, saru, syncd and checkd.

d2 lost its power: gap 304 ms, 100 of 100 connections survived.

DIRECTOR  STATE     OPEN CONNECTIONS
d1        serves     53  ###########################
d2        no power    0
d3        serves     47  ########################
all                 100  to real servers r1: 51, r2: 49; 0 lost so far

CHANGE              GAP       SURVIVED      LONGEST WAIT
d2 lost its power   304 ms    100 of 100    620 ms




Gap: how long new connections, one every 4 ms, went unanswered.
Longest wait: on an open connection, with TCP's retransmission timer.

[q] quit  [1 2 3] cut or restore  [d] drain or undrain  [s] saru status`
	got := strings.Join(render(layOut(exampleView()), 80, 24, false), "\n")
	if got = regexp.MustCompile(`(?m) +$`).ReplaceAllString(got, ""); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestScreenFits80By24AndStandsStill(t *testing.T) {
	for _, v := range fullestViews() {
		rows := render(layOut(v), 1000, 1000, false)
		if cutOff := render(layOut(v), 80, 24, false); !slices.Equal(cutOff, rows) {
			t.Errorf("this does not fit:\n%s", strings.Join(rows, "\n"))
		}
		v.totals = totals{}
		if atStart := len(layOut(v)); atStart != len(rows) {
			t.Errorf("the screen grows from %d to %d rows", atStart, len(rows))
		}
	}
}

func TestSmallScreenKeepsWhatMatters(t *testing.T) {
	colors := regexp.MustCompile("\x1b\\[[0-9;]*m")
	v := exampleView()
	v.hasIPVS = false
	for height := 1; height <= 25; height++ {
		for width := 1; width <= 81; width++ {
			rows := render(layOut(v), width, height, true)
			tooWide := func(row string) bool { return len(colors.ReplaceAllString(row, "")) > width }
			if len(rows) > height || slices.ContainsFunc(rows, tooWide) {
				t.Fatalf("%d by %d: %q", width, height, rows)
			}
		}
		screen := strings.Join(render(layOut(v), 80, height, false), "\n")
		for text, neededRows := range map[string]int{"gap 304 ms": 1, "[q] quit": 2, "no IPVS": 3, "'make demo'": 4, "d3        serves": 8} {
			if height >= neededRows && !strings.Contains(screen, text) {
				t.Errorf("%d rows lack %q:\n%s", height, text, screen)
			}
		}
	}
}

func TestUnfinishedResultShowsNoNumbers(t *testing.T) {
	v := exampleView()
	v.results[0].final = false
	if screen := formatPlain(layOut(v)); strings.Contains(screen, "of 100") || !strings.Contains(screen, "Cutting the power of d2") {
		t.Errorf("got\n%s", screen)
	}
}
