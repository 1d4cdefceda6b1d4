package main

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestChartsShowThePublishedFigures(t *testing.T) {
	pictures, err := drawCharts("../../../docs")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range pictures {
		got, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Errorf("%s is stale; run 'make generated'", path)
		}
	}
}

const samplePage = `| | median |
|---|---|
| above | 1 ms |

![A chart](a.svg)

| | longest | median |
|---|---|---|
| slow | 3 s | 2,642 ms |
| other | 1 s | not measured |

| | median |
|---|---|
| further down | 2 ms |
`

func TestRowsComeFromTheTableBelowThePicture(t *testing.T) {
	got, err := readRows(samplePage, "a.svg", []string{"median"})
	want := []row{
		{"slow", []figure{{"2,642 ms", 2642}}},
		{"other", []figure{{"not measured", 0}}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestUnusableTableIsRefused(t *testing.T) {
	for _, c := range []struct{ picture, column, want string }{
		{"b.svg", "median", "must embed the chart"},
		{"a.svg", "mean", `no column "mean"`},
		{"a.svg", "longest", `"3 s" is neither`},
	} {
		_, err := readRows(samplePage, c.picture, []string{c.column})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, column %s: got %v, want an error with %q", c.picture, c.column, err, c.want)
		}
	}
}
