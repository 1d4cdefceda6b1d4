package engine

import (
	"strings"
	"testing"
	"time"
)

func TestFitness(t *testing.T) {
	f := fitness{interval: 50 * time.Millisecond}
	at := func(s int, c condition, want string) {
		t.Helper()
		if got := f.judge(time.Duration(s)*time.Second, c); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("at %d s %+v: %q, want %q", s, c, got, want)
		}
	}
	at(1, condition{}, "")
	at(2, condition{late: 24}, "")
	at(3, condition{late: 25}, "too little processor time: 25 of 100 ticks")
	at(4, condition{late: 25}, "too little processor time")
	at(5, condition{late: 25}, "too little processor time")
	at(6, condition{late: 25}, "too little processor time")
	at(7, condition{late: 25}, "") // it was once
	at(8, condition{late: 25, resets: 1}, "another program keeps changing")
	at(9, condition{late: 25, resets: 1, syncd: "capture"}, "syncd: capture")
	at(12, condition{late: 25, resets: 1}, "another program keeps changing")
	at(13, condition{late: 25, resets: 1}, "")
	at(20, condition{late: 25, resets: 1, overruns: 9}, "packets arrive faster")
	at(25, condition{late: 25, resets: 1, overruns: 9}, "")
	at(26, condition{late: 2, resets: 1, overruns: 9}, "") // counted anew
	at(27, condition{late: 24, resets: 1, overruns: 9}, "")
	at(28, condition{late: 25, resets: 1, overruns: 9}, "too little processor time: 25 of 100 ticks")
}

// Only what lasts moves a share, and only what is gone for as long moves it back.
func TestTroubleLasts(t *testing.T) {
	var f fitness
	want := false
	for s := range 60 {
		trouble := s == 2 || s >= 10 && s < 40 && s != 30
		if s == 20 || s == 50 {
			want = !want
		}
		if got := f.lasts(time.Duration(s)*time.Second, trouble, false); got != want {
			t.Errorf("after %d s: %v, want %v", s, got, want)
		}
	}
	if !f.lasts(60*time.Second, true, true) || !f.lasts(65*time.Second, false, false) || f.lasts(75*time.Second, false, false) {
		t.Error("what is certain does not move a share at once, or not for as long")
	}
	if f.lasts(200*time.Second, true, false) {
		t.Error("what is seen once after a standstill moves a share")
	}
}
