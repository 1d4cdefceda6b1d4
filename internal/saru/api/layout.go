package api

import (
	"io"
	"slices"
	"strings"
	"unicode"

	"saru/internal/printable"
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

// addParagraph adds text after a label. Further lines are indented by the label's width.
func (p *page) addParagraph(label, text string) {
	indent := countColumns(label)
	for _, line := range wrapText(makePrintable(text), pageWidth-indent) {
		p.addLine(label + line)
		label = strings.Repeat(" ", indent)
	}
}

// A tableRow has a cell for each column, and notes that go on lines below.
type tableRow struct{ cells, notes []string }

// addTable adds a table, without the columns in which all cells are empty. A cell that is too
// wide for its column ends the line, and the row goes on below, as in the output of df.
func (p *page) addTable(head []string, rows []tableRow) {
	widths, _ := fitColumns(head, rows)
	for _, row := range append([]tableRow{{cells: head}}, rows...) {
		line, start := "", 0
		for i, cell := range row.cells {
			if widths[i] == 0 {
				continue
			}
			if cell = makePrintable(cell); cell != "" {
				line += strings.Repeat(" ", start-countColumns(line))
				if countColumns(cell) > widths[i] {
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

// fitsPage reports whether each row of a table takes one line.
func fitsPage(head []string, rows []tableRow) bool {
	_, hasShrunk := fitColumns(head, rows)
	return !hasShrunk
}

// fitColumns returns the columns' widths. While they exceed the page, the column with the widest
// cell shrinks to its next widest. The head must fit the page.
func fitColumns(head []string, rows []tableRow) (_ []int, hasShrunk bool) {
	choices := make([][]int, len(head))
	for i, title := range head {
		for _, row := range rows {
			if row.cells[i] != "" {
				choices[i] = append(choices[i], len(title), max(len(title), countColumns(makePrintable(row.cells[i]))))
			}
		}
		slices.Sort(choices[i])
		choices[i] = slices.Compact(choices[i])
	}
	for {
		widths, total, widest := make([]int, len(head)), -columnGap, -1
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
			return widths, hasShrunk
		}
		choices[widest], hasShrunk = choices[widest][:len(choices[widest])-1], true
	}
}

// wrapText breaks text into lines of at most width columns. It breaks a word only if the word is
// longer than a line.
func wrapText(text string, width int) (lines []string) {
	line := ""
	for _, word := range splitWords(text, width) {
		if line != "" && countColumns(line)+1+countColumns(word) > width {
			lines, line = append(lines, line), ""
		}
		if line != "" {
			line += " "
		}
		used := countColumns(line)
		for _, c := range word {
			if used += runeColumns(c); used > width && line != "" {
				lines, line, used = append(lines, line), "", runeColumns(c)
			}
			line += string(c)
		}
	}
	return append(lines, line)
}

// splitWords splits text at spaces. It keeps a percentage together, and also a quoted command
// that fits into width, so that the command can be copied.
func splitWords(text string, width int) (words []string) {
	for rest := strings.Fields(text); len(rest) > 0; {
		n := 1
		if len(rest) > 1 && rest[1][0] == '%' {
			n = 2
		} else if rest[0][0] == '\'' && strings.Count(rest[0], "'") == 1 {
			if end := slices.IndexFunc(rest[1:], func(w string) bool { return strings.Contains(w, "'") }); countColumns(strings.Join(rest[:end+2], " ")) <= width {
				n = end + 2
			}
		}
		words, rest = append(words, strings.Join(rest[:n], " ")), rest[n:]
	}
	return words
}

var lineBreakReplacer = strings.NewReplacer("\n", " ", "\t", " ")

func makePrintable(text string) string { return printable.Line(lineBreakReplacer.Replace(text), '?') }

func countColumns(text string) (n int) {
	for _, c := range text {
		n += runeColumns(c)
	}
	return n
}

// runeColumns errs on the wide side: East Asian characters and emoji take two columns.
func runeColumns(c rune) int {
	if c >= 0x2e80 || unicode.Is(unicode.Hangul, c) {
		return 2
	}
	return 1
}
