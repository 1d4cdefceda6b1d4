package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	timerInterval = 10 * time.Millisecond
	// window is the time of one sample. Native tests have leases of 300 ms.
	window = 300 * time.Millisecond

	// A window counts as a stall if it reaches any of these limits.
	lateLimit     = window / 10
	stolenLimit   = window / 10
	pressureLimit = window / 2
)

// A sample is the time that the machine lost in one window.
type sample struct {
	from, until time.Time
	// late is the worst delay of a timer.
	late time.Duration
	// stolen is the time that the hypervisor took from all processors.
	stolen time.Duration
	// pressure is the time in which some task waited for a processor.
	pressure time.Duration
}

// A stallMonitor records when the machine kept programs from running.
type stallMonitor struct {
	mu      sync.Mutex
	samples []sample
}

// watch takes samples until ctx ends.
func (s *stallMonitor) watch(ctx context.Context) {
	from, stolen, pressure := time.Now(), stealTime.read(), cpuPressure.read()
	for ctx.Err() == nil {
		w := sample{from: from, until: from}
		for w.until.Sub(from) < window {
			time.Sleep(timerInterval)
			now := time.Now()
			w.late, w.until = max(w.late, now.Sub(w.until)-timerInterval), now
		}
		w.stolen, w.pressure = stealTime.read()-stolen, cpuPressure.read()-pressure
		from, stolen, pressure = w.until, stolen+w.stolen, pressure+w.pressure
		s.mu.Lock()
		s.samples = append(s.samples, w)
		s.mu.Unlock()
	}
}

// describeStalls describes the worst stalls between two times, or returns "" if there
// was none.
func (s *stallMonitor) describeStalls(from, until time.Time) string {
	// Wait until the last window has been sampled.
	time.Sleep(time.Until(until.Add(2 * window)))
	s.mu.Lock()
	defer s.mu.Unlock()
	var late, stolen, pressure time.Duration
	for _, w := range s.samples {
		if w.until.After(from) && w.from.Before(until) {
			late, stolen, pressure = max(late, w.late), max(stolen, w.stolen), max(pressure, w.pressure)
		}
	}
	var found []string
	if late >= lateLimit {
		found = append(found, fmt.Sprintf("a timer was %d ms late", late.Milliseconds()))
	}
	if stolen >= stolenLimit {
		found = append(found, fmt.Sprintf("%d ms of steal time", stolen.Milliseconds()))
	}
	if pressure >= pressureLimit {
		found = append(found, fmt.Sprintf("tasks waited %d ms for a processor", pressure.Milliseconds()))
	}
	return strings.Join(found, ", ")
}

// A procCounter is a cumulative time that the kernel shows in /proc.
type procCounter struct {
	file    string
	pattern *regexp.Regexp
	unit    time.Duration
}

var (
	stealTime   = procCounter{"/proc/stat", regexp.MustCompile(`^cpu +(?:\d+ ){7}(\d+)`), 10 * time.Millisecond}
	cpuPressure = procCounter{"/proc/pressure/cpu", regexp.MustCompile(`^some .* total=(\d+)`), time.Microsecond}
)

// read returns 0 on a kernel without the counter. Late timers show stalls there.
func (c procCounter) read() time.Duration {
	text, _ := os.ReadFile(c.file)
	return c.parse(string(text))
}

func (c procCounter) parse(text string) time.Duration {
	m := c.pattern.FindStringSubmatch(text)
	if m == nil {
		return 0
	}
	// The pattern matches only digits.
	n, _ := strconv.ParseInt(m[1], 10, 64)
	return time.Duration(n) * c.unit
}
