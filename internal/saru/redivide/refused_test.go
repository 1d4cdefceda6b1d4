package redivide

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/membership"
	"saru/partition"
	"saru/test/fixture/sarutest"
)

// Until the next Prepare succeeds, two directors serve the flows that a change has moved.
// That must end although the kernel refuses the following division, and for a while any.
func TestRefusedChangeEndsTheLastOne(t *testing.T) {
	for _, switched := range []bool{true, false} {
		for _, refusesAll := range []time.Duration{0, 30 * time.Second} {
			t.Run(fmt.Sprint(switched, "/", refusesAll), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testRefusedChange(t, switched, refusesAll) })
			})
		}
	}
}

func testRefusedChange(t *testing.T, switched bool, refusesAll time.Duration) {
	var (
		current atomic.Pointer[settings.Share]
		listed  []services.Virtual
		healed  time.Time
		lingers bool
		tries   int
	)
	share := natShare()
	share.Inside = nil
	current.Store(share)
	r := New(slog.New(slog.DiscardHandler), &current, func() ([]services.Virtual, error) { return listed, nil })
	p := &scripted{is: membership.Division{Shape: share.Shape()}}
	r.protocol, r.want, r.differ = p, func(string) {}, func(string) []string { return nil }
	r.kernel.Prepare = func(_ context.Context, _, to partition.Plan) error {
		if tries++; len(to.Services) > 1 || time.Now().Before(healed) {
			return errors.New("no memory")
		}
		lingers = false
		return nil
	}
	add := func(service string, looks int) {
		listed = append(listed, services.Virtual{Service: sarutest.Service(partition.TCP, service, ipvs.ServicePersistent, 0xffffffff)})
		for range looks {
			if err := r.look(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(services.ReadEvery)
		}
	}

	add("10.9.0.100:80", 1)
	if switched {
		p.is.Shape = p.is.Next
	}
	p.is.Next, lingers, healed = 0, true, time.Now().Add(refusesAll)
	add("10.9.0.100:81", 100)
	if lingers || tries > 15 || !strings.Contains(r.Why(), "no memory") {
		t.Errorf("the last change lingers: %v; %d tries; the obstacle is %q", lingers, tries, r.Why())
	}
}
