package perlre

import (
	"bytes"
	"errors"
	"sync"
	"testing"
	"time"
)

// Each of these matches takes its whole time limit, so the last one would wait for ten seconds.
func TestSlowPatternHoldsUpNoOtherAndItsOwnOnlyBriefly(t *testing.T) {
	slow, other := mustCompile(t, `^(?=a)(a|aa)+\1b`), mustCompile(t, `^(?!b)`)
	other.long().MatchTimeout = time.Hour // The machine may be busy.
	page := bytes.Repeat([]byte("a"), longText+1)
	errs := make([]error, 6)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { _, errs[i] = slow.Match(page) })
	}
	time.Sleep(longTimeout / 10)
	if found, err := other.Match(page); !found {
		t.Errorf("another pattern gets no match, and the error %v", err)
	}
	if wg.Wait(); !errors.Is(errors.Join(errs...), ErrBusy) {
		t.Error("all matches waited for their turn")
	}
}
