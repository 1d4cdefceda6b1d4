package wholemachines

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"saru/test/lib/machinelab"
)

func pauseEachDirector(t *testing.T, p *pair) {
	for _, length := range []time.Duration{2 * time.Second, 3 * time.Second} {
		for _, m := range p.machines() {
			p.awaitHealthy(t)
			p.connectDuringPause(t, m, length)
		}
	}
}

// connectDuringPause stops a machine together with its clock, and opens 100 connections meanwhile.
// The machine gets their frames when it wakes, while its lease still seems valid.
func (p *pair) connectDuringPause(t *testing.T, m *machinelab.VM, length time.Duration) {
	var results tally
	var clients sync.WaitGroup
	m.TellMonitor("stop")
	for i := range 100 {
		clients.Go(func() {
			delay := time.Duration(i) * 10 * time.Millisecond
			clock.Sleep(delay)
			u, err := p.connect("far")
			if err != nil {
				results.add(err)
				return
			}
			defer u.Close()
			// A further request would move the sequence number, and the client would ignore a reset.
			clock.Sleep(length + 4*time.Second)
			err = u.ask()
			results.add(err)
			if err != nil {
				t.Logf("opened %v into the pause: %v", delay, err)
			}
		})
	}
	clock.Sleep(length)
	m.TellMonitor("cont")
	clients.Wait()
	results.assertFailures(t, fmt.Sprintf("connections from %s's pause of %v", m.Name, length), 0)
}
