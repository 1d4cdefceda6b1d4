package main

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// A chart has a group of horizontal bars for each row of a table.
type chart struct {
	file     string
	title    string
	subtitle string
	// columns names the table's columns that get a bar. Each needs an entry in barColours.
	columns []string
	// peer, if set, is the name of another program. The rows that begin with that name are grey.
	peer string
	// baseline, if set, is the caption of a grey area that ends at the value 1.
	baseline string
}

// The layout, in pixels.
const (
	width        = 760
	margin       = 20
	lineHeight   = 22
	barsLeft     = 330
	maxBarLength = 350
	barHeight    = 15
	legendStep   = 90
	gap          = 10
)

const peerColour = "#8c8c8c"

// barColours differ in lightness too, for readers who cannot tell the hues apart.
var barColours = []string{"#2b62a8", "#e08a2e", "#9fd0c7"}

// A canvas collects SVG elements from top to bottom.
type canvas struct {
	strings.Builder
	// y is the top of the next element.
	y int
}

const documentFormat = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" font-family="sans-serif" font-size="13">
<!-- "make generated" draws this chart from a table in %[3]s. Do not edit. -->
<rect width="%[1]d" height="%[2]d" fill="#fff"/>
%[4]s</svg>
`

func (c chart) drawSVG(rows []row) string {
	out := &canvas{y: margin}
	c.drawHeading(out)
	scale := maxBarLength / findLargestValue(rows)
	if c.baseline != "" {
		c.drawBaseline(out, len(rows), scale)
	}
	for _, r := range rows {
		c.drawRow(out, r, scale)
	}
	return fmt.Sprintf(documentFormat, width, out.y+gap, sourcePage, out.String())
}

func findLargestValue(rows []row) (largest float64) {
	for _, r := range rows {
		for _, f := range r.figures {
			largest = max(largest, f.value)
		}
	}
	return largest
}

func (c chart) drawHeading(out *canvas) {
	out.addText(margin, out.y, `font-size="16" font-weight="bold"`, c.title)
	out.y += lineHeight
	out.addText(margin, out.y, `fill="#555"`, c.subtitle)
	out.y += lineHeight + gap
	if len(c.columns) == 1 {
		return
	}
	for i, column := range c.columns {
		out.addBar(margin+i*legendStep, barHeight, barColours[i], column)
	}
	out.y += lineHeight
}

// drawBaseline shades the area below the value 1. A stroke would cross the figures of the bars that end near 1.
func (c chart) drawBaseline(out *canvas, rowCount int, scale float64) {
	height := rowCount*(len(c.columns)*barHeight+gap) + gap
	out.addText(barsLeft, out.y-lineHeight, `fill="#555"`, c.baseline)
	out.addRect(barsLeft, int(math.Round(scale)), height, "#e2e2e2")
	out.y += gap
}

func (c chart) drawRow(out *canvas, r row, scale float64) {
	middleBarTop := out.y + (len(r.figures)-1)*barHeight/2
	out.addText(barsLeft-gap, middleBarTop, `text-anchor="end"`, r.label)
	for i, f := range r.figures {
		colour := barColours[i]
		if c.peer != "" && strings.HasPrefix(r.label, c.peer) {
			colour = peerColour
		}
		out.addBar(barsLeft, int(math.Round(f.value*scale)), colour, f.text)
		out.y += barHeight
	}
	out.y += gap
}

func (c *canvas) addBar(left, length int, colour, caption string) {
	c.addRect(left, length, barHeight-1, colour)
	c.addText(left+length+gap/2, c.y, `font-size="12"`, caption)
}

func (c *canvas) addRect(left, length, height int, colour string) {
	fmt.Fprintf(c, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", left, c.y, length, height, colour)
}

func (c *canvas) addText(x, top int, attributes, text string) {
	const ascent = 11
	fmt.Fprintf(c, `<text x="%d" y="%d" %s>%s</text>`+"\n", x, top+ascent, attributes, html.EscapeString(text))
}
