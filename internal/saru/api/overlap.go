package api

import (
	"fmt"
	"strings"

	"saru/membership"
)

// OverlapOf converts an overlap for the status. It returns nil if no bucket overlaps.
func OverlapOf(o membership.Overlap) *OverlapStatus {
	if o.Buckets.Empty() {
		return nil
	}
	return &OverlapStatus{o.Buckets.Len(), o.Directors}
}

// overlapLines returns a line for each share that has an overlap.
func (st *Status) overlapLines() (lines []string) {
	for _, s := range st.Shares {
		if o := s.Overlap; o != nil {
			lines = append(lines, fmt.Sprintf("%d buckets of share %d are open on more than one of %s: these directors do not all hear each other; repair the network between them, or stop saru on one side",
				o.Buckets, s.Share.ID, strings.Join(o.Directors, ", ")))
		}
	}
	return lines
}
