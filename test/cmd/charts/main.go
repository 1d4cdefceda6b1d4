// Charts draws the manual's bar charts from the tables of docs/performance.md, so that a chart
// cannot disagree with the published figures. Each chart shows the first table below the place
// where the page embeds the chart.
//
// "make generated" runs the command at the root of the source.
package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
)

const sourcePage = "performance.md"

const (
	capacitySubtitle = "Estimated from CPU time in an emulator, for three kinds of connections. Longer bars are better."
	capacityBaseline = "grey: one plain IPVS director, as under keepalived (= 1)"
)

var charts = []chart{
	{
		file:     "failover-time.svg",
		title:    "Failover time after a power cut",
		subtitle: "Median, measured in network namespaces. Shorter bars are better.",
		columns:  []string{"median"},
		peer:     "keepalived",
	},
	{
		file:     "capacity.svg",
		title:    "Capacity of a cluster",
		subtitle: capacitySubtitle,
		columns:  []string{"short", "distant", "long"},
		baseline: capacityBaseline,
	},
	{
		file:     "capacity-fast-path.svg",
		title:    "Capacity of a cluster with the fast path",
		subtitle: capacitySubtitle,
		columns:  []string{"short", "distant", "long"},
		baseline: capacityBaseline,
	},
}

func main() {
	log.SetFlags(0)
	pictures, err := drawCharts("docs")
	if err != nil {
		log.Fatal(err)
	}
	for path, svg := range pictures {
		if err := os.WriteFile(path, []byte(svg), 0o644); err != nil {
			log.Fatal(err)
		}
	}
}

// drawCharts returns the SVG text of every chart, by the path of the chart's file.
func drawCharts(docsDir string) (map[string]string, error) {
	page, err := os.ReadFile(filepath.Join(docsDir, sourcePage))
	if err != nil {
		return nil, err
	}
	pictures := map[string]string{}
	for _, c := range charts {
		rows, err := readRows(string(page), c.file, c.columns)
		if err != nil {
			return nil, fmt.Errorf("%s, chart %s: %w", sourcePage, c.file, err)
		}
		pictures[filepath.Join(docsDir, c.file)] = c.drawSVG(rows)
	}
	return pictures, nil
}
