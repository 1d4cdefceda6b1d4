package api

import (
	"fmt"
	"strings"
	"time"
)

// Because returns a reason to append to a sentence, or "" if there is none.
func Because(why string) string {
	if why == "" {
		return ""
	}
	return ": " + why
}

// drawBar draws the ratio of part to whole. A part above zero fills at least one cell.
func drawBar(part, whole int) string {
	full := 0
	if whole > 0 {
		full = (part*barWidth + whole/2) / whole
	}
	if part > 0 {
		full = max(full, 1)
	}
	full = min(full, barWidth)
	return strings.Repeat("#", full) + strings.Repeat(".", barWidth-full)
}

// formatAge formats an age in one unit.
func formatAge(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms ago", d.Milliseconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s ago", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min ago", int(d.Minutes()))
	}
	return fmt.Sprintf("%d h ago", int(d.Hours()))
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func joinDirectors(names []string) string {
	if len(names) == 0 {
		return "no director now"
	}
	return strings.Join(names, " and ")
}

const barWidth = 24
