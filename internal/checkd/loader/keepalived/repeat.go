package keepalived

import (
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/input"
	"saru/internal/checkd/settings"
)

// A repetition is the start of a line that repeats the rest of it: ~SEQ, ~SEQx or ~LST. See
// "Sequence blocks" and "List blocks" in keepalived.conf(5).
type repetition struct {
	variables []string
	// rounds yields the variables' values, count times. A missing value is empty.
	rounds iter.Seq[[]string]
	count  int
}

var (
	errBadSequence = errors.New("~SEQ is malformed; write ~SEQ(name, start, step, end), with a step that leads from start to end")
	errBadList     = errors.New("~LST is malformed; write ~LST(name, a, b) or ~LST({name, other}, {a, b}, {c, d})")
)

// repeatLine processes a line that begins with "~".
func (p *preprocessor) repeatLine(at settings.FileLine, line string, depth int) {
	head, rest, isClosed := strings.Cut(line, ")")
	keyword, args, _ := strings.Cut(head, "(")
	var r repetition
	var err error
	keyword = strings.TrimSpace(keyword)
	switch {
	case isClosed && (keyword == "~SEQ" || keyword == "~SEQx"):
		variable, numbers, _ := strings.Cut(args, ",")
		r, err = parseSequence(strings.TrimSpace(variable), p.substituteFully(at, numbers+")"), keyword == "~SEQx")
	case isClosed && keyword == "~LST":
		r, err = parseList(args)
	default:
		err = errors.New(`only ~SEQ(...) and ~LST(...) may begin with "~"`)
	}
	if err != nil {
		p.Errorf(at, "%v", err)
		return
	}
	p.repetitionCount += r.count
	if p.repetitionCount > input.MaxRepetitions {
		p.RefuseAtLimit(at, "~SEQ and ~LST make more than %s repetitions; use shorter ones", input.FormatCount(input.MaxRepetitions))
		return
	}
	for values := range r.rounds {
		for i, name := range r.variables {
			p.parameters[name] = ""
			if i < len(values) {
				p.parameters[name] = values[i]
			}
		}
		p.processLine(at, rest, depth+1)
		if !p.countBytes(at, len(rest)+len(r.variables)) {
			return
		}
	}
}

// parseSequence parses "end)", "start, end)" or "start, step, end)".
func parseSequence(variable, numbers string, isHex bool) (repetition, error) {
	var n []int64
	for text := range strings.SplitSeq(strings.TrimSuffix(numbers, ")"), ",") {
		// The differences of numbers with 62 bits do not overflow.
		v, err := strconv.ParseInt(strings.TrimSpace(text), 0, 62)
		n = append(n, v)
		if err != nil || len(n) > 3 {
			return repetition{}, errBadSequence
		}
	}
	start := n[0]
	step := int64(1)
	end := n[len(n)-1]
	if len(n) == 1 {
		start = 1
		if end < 0 {
			start = -1
		}
	}
	if len(n) == 3 {
		step = n[1]
	} else if start > end {
		step = -1
	}
	base := 10
	if isHex {
		base = 16
	}
	stepsAwayFromEnd := start != end && (start < end) != (step > 0)
	hasNegativeHex := isHex && min(start, end) < 0
	if variable == "" || step == 0 || stepsAwayFromEnd || hasNegativeHex {
		return repetition{}, errBadSequence
	}
	count := min((end-start)/step+1, input.MaxRepetitions+1)
	return repetition{[]string{variable}, func(yield func([]string) bool) {
		for i := int64(0); i < count && yield([]string{strconv.FormatInt(start+i*step, base)}); i++ {
		}
	}, int(count)}, nil
}

// parseList parses "name, a, b" or "{name, other}, {a, b}, {c, d}".
func parseList(args string) (repetition, error) {
	var sets [][]string
	for more := true; more; {
		var set, between string
		if inner, is := strings.CutPrefix(strings.TrimSpace(args), "{"); !is {
			set, args, more = strings.Cut(args, ",")
		} else {
			var isClosed bool
			set, args, isClosed = strings.Cut(inner, "}")
			if !isClosed {
				return repetition{}, errBadList
			}
			between, args, more = strings.Cut(args, ",")
		}
		words := strings.Split(set, ",")
		for i := range words {
			words[i] = strings.TrimSpace(words[i])
			if strings.ContainsAny(words[i], " \t}") {
				return repetition{}, errBadList
			}
		}
		sets = append(sets, words)
		if strings.TrimSpace(between) != "" || len(words) > len(sets[0]) {
			return repetition{}, errBadList
		}
	}
	if len(sets) < 2 {
		return repetition{}, errBadList
	}
	return repetition{sets[0], slices.Values(sets[1:]), len(sets) - 1}, nil
}
