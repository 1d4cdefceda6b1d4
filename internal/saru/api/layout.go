package api

import (
	"io"
	"slices"
	"strings"

	"saru/internal/base/printable"
)

const (
	// pageWidth leaves the last of 80 columns free, as --watch does so that no terminal scrolls.
	pageWidth = 79
	// columnGap is the number of spaces between two columns of a table.
	columnGap = 2
)

// A page lays out text for a terminal. It wraps and never cuts, and it replaces the characters
// by which text from another machine could control the terminal or forge a line.
type page struct{ text strings.Builder }

func (p *page) writeTo(w io.Writer) error {
	_, err := io.WriteString(w, p.text.String())
	return err
}

// addLine adds one line, however long.
func (p *page) addLine(text string) {
	p.text.WriteString(strings.TrimRight(makePrintable(text), " ") + "\n")
}

// endParagraph adds an empty line, unless the last one is empty.
func (p *page) endParagraph() {
	if !strings.HasSuffix(p.text.String(), "\n\n") {
		p.addLine("")
	}
}

// addParagraph adds text after a label. Further lines are indented by the label's width.
func (p *page) addParagraph(label, text string) {
	indent := printable.CountColumns(label)
	for _, line := range printable.Wrap(makePrintable(text), pageWidth-indent) {
		p.addLine(label + line)
		label = strings.Repeat(" ", indent)
	}
}

// A tableRow has a cell for each column, and notes that go on lines below.
type tableRow struct{ cells, notes []string }

// addTable adds a table, without the columns in which all cells are empty. A cell that is too
// wide for its column ends the line, and the row goes on below, as in the output of df.
func (p *page) addTable(head []string, rows []tableRow) {
	widths := fitColumns(head, rows)
	for _, row := range append([]tableRow{{cells: head}}, rows...) {
		line, start := "", 0
		for i, cell := range row.cells {
			if widths[i] == 0 {
				continue
			}
			cell = makePrintable(cell)
			if cell != "" {
				line += strings.Repeat(" ", start-printable.CountColumns(line))
				if printable.CountColumns(cell) > widths[i] {
					p.addParagraph(line, cell)
					line = ""
				} else {
					line += cell
				}
			}
			start += widths[i] + columnGap
		}
		if line != "" {
			p.addLine(line)
		}
		for _, note := range row.notes {
			p.addParagraph("  ", note)
		}
	}
}

// fitColumns returns the columns' widths. While they exceed the page, the column with the widest
// cell shrinks to its next widest. The head must fit the page.
func fitColumns(head []string, rows []tableRow) []int {
	choices := make([][]int, len(head))
	for i, title := range head {
		for _, row := range rows {
			if row.cells[i] != "" {
				choices[i] = append(choices[i], len(title), max(len(title), printable.CountColumns(makePrintable(row.cells[i]))))
			}
		}
		slices.Sort(choices[i])
		choices[i] = slices.Compact(choices[i])
	}
	for {
		widths := make([]int, len(head))
		total := -columnGap
		widest := -1
		for i, c := range choices {
			if len(c) == 0 {
				continue
			}
			widths[i] = c[len(c)-1]
			total += widths[i] + columnGap
			if len(c) > 1 && (widest < 0 || widths[i] > widths[widest]) {
				widest = i
			}
		}
		if total <= pageWidth || widest < 0 {
			return widths
		}
		choices[widest] = choices[widest][:len(choices[widest])-1]
	}
}

var lineBreakReplacer = strings.NewReplacer("\n", " ", "\t", " ")

func makePrintable(text string) string { return printable.Line(lineBreakReplacer.Replace(text), '?') }
