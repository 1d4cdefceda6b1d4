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
	timerEvery = 10 * time.Millisecond
	// window is the time of one sample. Native tests have leases of 300 ms.
	window = 300 * time.Millisecond

	// A window is a stall from any of these on.
	lateLimit     = window / 10
	stolenLimit   = window / 10
	pressureLimit = window / 2
)

// A sample is the time that the machine lost in one window.
type sample struct {
	from, until time.Time
	late        time.Duration // the worst delay of a timer
	stolen      time.Duration // by the hypervisor, of all processors
	pressure    time.Duration // in which a task waited for a processor
}

// stalls records when the machine kept programs from running.
type stalls struct {
	mu      sync.Mutex
	samples []sample
}

// watch takes samples until ctx ends.
func (s *stalls) watch(ctx context.Context) {
	from, stolen, pressure := time.Now(), stealTime.read(), cpuPressure.read()
	for ctx.Err() == nil {
		w := sample{from: from, until: from}
		for w.until.Sub(from) < window {
			time.Sleep(timerEvery)
			now := time.Now()
			w.late, w.until = max(w.late, now.Sub(w.until)-timerEvery), now
		}
		w.stolen, w.pressure = stealTime.read()-stolen, cpuPressure.read()-pressure
		from, stolen, pressure = w.until, stolen+w.stolen, pressure+w.pressure
		s.mu.Lock()
		s.samples = append(s.samples, w)
		s.mu.Unlock()
	}
}

// between describes the worst stalls between two times, or returns "" if there
// was none.
func (s *stalls) between(from, until time.Time) string {
	time.Sleep(time.Until(until.Add(2 * window))) // the last window may still be open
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

// A counter is a total of time in a file of the kernel.
type counter struct {
	file   string
	number *regexp.Regexp
	unit   time.Duration
}

var (
	stealTime   = counter{"/proc/stat", regexp.MustCompile(`^cpu +(?:\d+ ){7}(\d+)`), 10 * time.Millisecond}
	cpuPressure = counter{"/proc/pressure/cpu", regexp.MustCompile(`^some .* total=(\d+)`), time.Microsecond}
)

// read returns 0 on a kernel without the counter. Late timers show stalls there.
func (c counter) read() time.Duration {
	text, _ := os.ReadFile(c.file)
	return c.parse(string(text))
}

func (c counter) parse(text string) time.Duration {
	m := c.number.FindStringSubmatch(text)
	if m == nil {
		return 0
	}
	n, _ := strconv.ParseInt(m[1], 10, 64) // only digits match
	return time.Duration(n) * c.unit
}
