package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A row is a line of a table. Its label is the line's first cell.
type row struct {
	label   string
	figures []figure
}

// A figure is a cell of a table. Its value is 0 if the cell says "not measured".
type figure struct {
	text  string
	value float64
}

// tablePattern captures the header and the body of a Markdown table.
var tablePattern = regexp.MustCompile(`(?m)^(\|.*)\n\|[-:| ]+\n((?:\|.*\n)+)`)

// readRows returns the named columns of the first table below a picture.
func readRows(page, picture string, columns []string) ([]row, error) {
	_, below, _ := strings.Cut(page, "]("+picture+")")
	table := tablePattern.FindStringSubmatch(below)
	if table == nil {
		return nil, errors.New("the page must embed the chart above a table")
	}
	header := splitCells(table[1])
	var rows []row
	for line := range strings.Lines(table[2]) {
		cells := splitCells(line)
		r := row{label: cells[0]}
		for _, column := range columns {
			i := slices.Index(header, column)
			if i < 0 || i >= len(cells) {
				return nil, fmt.Errorf("row %q has no column %q", r.label, column)
			}
			f, err := parseFigure(cells[i])
			if err != nil {
				return nil, fmt.Errorf("row %q: %w", r.label, err)
			}
			r.figures = append(r.figures, f)
		}
		rows = append(rows, r)
	}
	return rows, nil
}

// splitCells returns the cells of a line as plain text.
func splitCells(line string) []string {
	cells := strings.Split(strings.Trim(line, "|\n"), "|")
	for i, cell := range cells {
		cells[i] = strings.TrimSpace(strings.ReplaceAll(cell, "`", ""))
	}
	return cells
}

// parseFigure accepts no unit but milliseconds, because all bars of a chart have one scale.
func parseFigure(cell string) (figure, error) {
	if cell == "not measured" {
		return figure{text: cell}, nil
	}
	number := strings.ReplaceAll(strings.TrimSuffix(cell, " ms"), ",", "")
	value, err := strconv.ParseFloat(number, 64)
	if err != nil || value <= 0 {
		return figure{}, fmt.Errorf("%q is neither a positive number nor a time in ms", cell)
	}
	return figure{text: cell, value: value}, nil
}
