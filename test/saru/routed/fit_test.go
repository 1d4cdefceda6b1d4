package main

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/base/task"
	"saru/test/need"
	"saru/test/testnet"
)

// askAsBalancer returns the status of a GET from the router to port 9646, or 0.
func (l *routedLab) askAsBalancer(host, path string) (status int) {
	_ = inNamespace(l.switchNS, func() error {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(host, "9646"), pace.timeout)
		if err != nil {
			return err
		}
		defer c.Close()
		_, _ = io.WriteString(c, "GET "+path+" HTTP/1.0\r\n\r\n") // Reading fails then.
		answer, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err == nil {
			status = answer.StatusCode
		}
		return err
	})
	return status
}

func TestDrainWaitsForBalancerThatChecksVirtualAddress(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 2, "")
	l.editConfig("[control]", "[control]\nmetrics = 'auto'")
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	l.startReady()
	d1 := l.nodes[0]
	l.routeTo(d1)
	for _, host := range []string{routedVIP, "2001:db8::10", "2001:db8:100::"} {
		if fit, metrics := l.askAsBalancer(host, "/fit"), l.askAsBalancer(host, "/metrics"); fit != 200 || metrics != 404 {
			t.Fatalf("%s answers /fit with %d, and /metrics with %d", host, fit, metrics)
		}
	}
	// One prober is faster than share.route.linger, and the other one is slower.
	var probers sync.WaitGroup
	t.Cleanup(probers.Wait)
	probers.Go(func() {
		for task.Pause(t.Context(), 300*time.Millisecond) {
			l.askAsBalancer("2001:db8::10", "/fit")
		}
	})
	var passed, failed atomic.Int32
	probers.Go(func() {
		for task.Pause(t.Context(), 2*time.Second) {
			switch l.askAsBalancer(routedVIP, "/fit") {
			case http.StatusOK:
				passed.Add(1)
			case http.StatusServiceUnavailable:
				failed.Add(1)
			}
		}
	})
	testnet.Await(t, "a check passes", func() bool { return passed.Load() > 0 })
	if out, err := d1.saru("drain"); err != nil || failed.Load() < 2 {
		t.Errorf("the drain has ended after %d failed checks: %v: %s", failed.Load(), err, out)
	}
}
