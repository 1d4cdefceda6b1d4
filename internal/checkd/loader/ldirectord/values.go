package ldirectord

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var digits = regexp.MustCompile(`^\d+`)

// number returns the value of d, or 0 if d is missing. As in ldirectord, text may follow
// the digits.
func (r *reader) number(d directive, least, most int) int {
	if d.value == "" {
		return 0
	}
	text := digits.FindString(d.value)
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		r.Errorf(d.at, "%s=%s: use a number from %d to %d", d.name, d.value, least, most)
		return 0
	}
	if text != d.value {
		r.Remarkf(d.at, "%s=%s is read as %d", d.name, d.value, n)
	}
	return n
}

func (r *reader) seconds(d directive, least int) time.Duration {
	return time.Duration(r.number(d, least, math.MaxInt32)) * time.Second
}

// choice returns the value of d in lower case, or "" if d is missing or wrong.
func (r *reader) choice(d directive, known ...string) string {
	value := strings.ToLower(d.value)
	if value != "" && !slices.Contains(known, value) {
		r.Errorf(d.at, "%s=%s: use one of %s", d.name, d.value, strings.Join(known, ", "))
		return ""
	}
	return value
}

func (r *reader) yes(d directive) bool { return r.choice(d, "yes", "no") == "yes" }

// list splits a value at commas.
func list(value string) (all []string) {
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item != "" {
			all = append(all, item)
		}
	}
	return all
}
