package nl

import (
	"errors"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestInterruptedDumpIsRetried(t *testing.T) {
	refused := errors.New("refused")
	for what, c := range map[string]struct {
		answers []error // Each call returns one. Later calls are always interrupted.
		want    []int
		err     error
	}{
		"at once":           {[]error{nil}, []int{1}, nil},
		"interrupted twice": {[]error{netlink.ErrDumpInterrupted, netlink.ErrDumpInterrupted, nil}, []int{3}, nil},
		"refused":           {[]error{netlink.ErrDumpInterrupted, refused}, []int{2}, refused},
		"always":            {nil, []int{maxListAttempts}, nil},
	} {
		n := 0
		got, err := ListConsistently(func() ([]int, error) {
			if n++; n <= len(c.answers) {
				return []int{n}, c.answers[n-1]
			}
			return []int{n}, netlink.ErrDumpInterrupted
		})
		if !slices.Equal(got, c.want) || !errors.Is(err, c.err) {
			t.Errorf("%s: %v, %v", what, got, err)
		}
	}
}
