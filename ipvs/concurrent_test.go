package ipvs

import (
	"errors"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// The tap stops sync threads while its watch asks the same client. Each gets its own answer.
func TestStopBesideOtherRequests(t *testing.T) {
	if !inside(t) {
		return
	}
	c, err := Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var wg sync.WaitGroup
	for _, ask := range []struct {
		do   func() error
		want error
	}{
		{func() error { return c.StopDaemon(Master) }, unix.ESRCH},
		{func() error { _, err := c.Daemons(); return err }, nil},
	} {
		wg.Go(func() {
			for range 500 {
				if err := ask.do(); !errors.Is(err, ask.want) {
					t.Errorf("got %v, want %v", err, ask.want)
					return
				}
			}
		})
	}
	wg.Wait()
}
