package track

import (
	"context"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/membership"
)

func TestOwnerOnlyTrackerIsIdleOnAStandby(t *testing.T) {
	s := newSetOf(slog.New(slog.DiscardHandler), []settings.Tracker{{Name: "proxy", Effect: settings.TrackWarn, Weight: -10, IsOwnerOnly: true}})
	s.record(s.trackers[0], result{})
	for isOwned, want := range map[bool]string{false: api.TrackerIdle, true: api.TrackerFailing} {
		s.SetOwned(1, isOwned)
		faults, _ := s.Faults(1)
		if len(faults) > 0 != isOwned || s.Status()[0].State != want || s.Weights(1) != (membership.TrackerWeights{Sum: -10}) {
			t.Errorf("owner %t: %v, %v, %v", isOwned, faults, s.Status(), s.Weights(1))
		}
	}
}

// The script for BACKUP stops the server. Neither the log nor a push may take that for a failure.
func TestOwnerOnlyTrackerIsIdleFromItsFirstFailureAfterAMove(t *testing.T) {
	var log strings.Builder
	s := newSetOf(slog.New(slog.NewTextHandler(&log, nil)), []settings.Tracker{{Name: "proxy", Effect: settings.TrackWarn, Fall: 2, IsOwnerOnly: true}})
	s.SetOwned(1, true)
	s.record(s.trackers[0], result{passed: true})
	if !s.DependsOnOwner() {
		t.Error("a move would go unnoticed until the tracker has fallen")
	}
	s.SetOwned(1, false)
	for failures := 1; failures <= 2; failures++ {
		s.record(s.trackers[0], result{})
		if state := s.Status()[0].State; state != api.TrackerIdle || strings.Contains(log.String(), "WARN") {
			t.Errorf("after %d failures it is %s, and the log has:\n%s", failures, state, &log)
		}
	}
}

func TestRetryIntervalHoldsUntilFall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		start := time.Now()
		var seconds []float64
		config := &settings.Tracker{Interval: 10 * time.Second, RetryInterval: 2 * time.Second, Timeout: time.Second, Fall: 3}
		passOnce := func(context.Context) result { return result{passed: len(seconds) == 0} }
		repeatCheck(ctx, config, passOnce, func(result) { seconds = append(seconds, time.Since(start).Seconds()) })
		if !slices.Equal(seconds, []float64{0, 10, 12, 14, 24}) {
			t.Errorf("the checks ran at %v", seconds)
		}
	})
}

func TestConnectPassesWhileThePortAccepts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := netip.MustParseAddrPort(l.Addr().String()).Port()
	for _, listens := range []bool{true, false} {
		for hosts, hasServer := range map[string]bool{"127.0.0.1/32": true, "127.0.0.0/8": true, "127.9.0.0/16": false} {
			if r := checkConnect(t.Context(), &settings.Tracker{Hosts: netip.MustParsePrefix(hosts), Port: port}); r.passed != (listens && hasServer) {
				t.Errorf("%s, listens %t: %+v", hosts, listens, r)
			}
		}
		l.Close()
	}
}

func FuzzParseNumber(f *testing.F) {
	for text, want := range map[string]int{" -12x": -12, "0x1f": 31, "019": 1, "0x": 0, "99999999999999999999": math.MaxInt16} {
		if got := parseNumber([]byte(text)); got != want {
			f.Errorf("%q is %d, want %d", text, got, want)
		}
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if n := parseNumber(text); n != int(int16(n)) {
			t.Errorf("%d times a weight may overflow", n)
		}
	})
}

func newSetOf(log *slog.Logger, trackers []settings.Tracker) *Set {
	return NewSet(log, &settings.Config{Trackers: trackers})
}

func TestWeightsIDFollowsTheFileOnceAllWeightsCount(t *testing.T) {
	weight := 20
	file := settings.File{Track: []settings.TrackSection{{Weight: &weight}}}
	idOf := func(s *Set) uint32 {
		_, id := s.sumWeights(1)
		return id
	}
	log := slog.New(slog.DiscardHandler)
	// The section of the file names only one of the directors.
	named := NewSet(log, &settings.Config{File: file, Trackers: []settings.Tracker{{Name: "proxy", Weight: weight}}})
	other := NewSet(log, &settings.Config{File: file})
	if idOf(named) == idOf(other) {
		t.Error("a weight without a result counts as applied")
	}
	named.record(named.trackers[0], result{passed: true})
	if idOf(named) != idOf(other) || idOf(other) == idOf(newSetOf(log, nil)) {
		t.Errorf("the IDs are %x and %x, want the same one, and another than without trackers", idOf(named), idOf(other))
	}
}
