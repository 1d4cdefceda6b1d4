package redivide

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/membership"
	"saru/partition"
	"saru/test/fixture/sarutest"
)

// A scripted is a Protocol whose changes a test makes. Closing the share panics.
type scripted struct {
	Protocol
	is membership.Division
}

func (p *scripted) Leaving() bool                                         { return false }
func (p *scripted) Frozen(context.Context) (bool, error)                  { return false, nil }
func (p *scripted) Division(context.Context) (membership.Division, error) { return p.is, nil }

func (p *scripted) Withdraw(context.Context, uint64) (bool, error) {
	if !p.is.UnderWay {
		p.is.Next = 0
	}
	return !p.is.UnderWay, nil
}

func (p *scripted) Prepared(_ context.Context, shape uint64) error {
	p.is.Next = shape
	return nil
}

// A reload of share.gather changes the division, although the services stay as they are.
func TestReloadOfGather(t *testing.T) {
	sip := sarutest.Service(partition.UDP, "10.9.0.100:5060", ipvs.ServicePersistent, 0xffffffff)
	sip.PEName = "sip"
	listed := []services.Virtual{{Service: sip}, {Service: sarutest.Service(partition.UDP, "10.9.0.100:53", 0, 0)}}
	var current atomic.Pointer[settings.Share]
	current.Store(natShare())
	r := New(slog.New(slog.DiscardHandler), &current, func() ([]services.Virtual, error) { return listed, nil })
	r.differ = func(string) []string { return nil }
	r.follow(listed)
	first := r.wanted()
	r.SetGather(settings.GatherMarks)
	if r.follow(listed); r.wanted() == first {
		t.Error("SIP still gathers the other service")
	}
	r.adopt(r.asked)
	r.SetGather(settings.GatherAll)
	if r.follow(listed); r.wanted() != first {
		t.Error("the first division does not return")
	}
}

// "ipvsadm -C" and "ipvsadm -R" change no division, on however many directors they run.
func TestEmptyTableKeepsTheDivision(t *testing.T) {
	web := []services.Virtual{{Service: sarutest.Service(partition.TCP, "10.9.0.100:80", 0, 0), Ports: []uint16{8080}}}
	foreign := []services.Virtual{{Service: sarutest.Service(partition.TCP, "10.9.0.99:80", 0, 0)}}
	var current atomic.Pointer[settings.Share]
	current.Store(natShare())
	r := New(slog.New(slog.DiscardHandler), &current, func() ([]services.Virtual, error) { return web, nil })
	r.differ = func(string) []string { return nil }
	for _, all := range [][]services.Virtual{nil, foreign, web, nil} {
		if r.follow(all); r.wanted() != current.Load().Shape() {
			t.Errorf("%v requires another division", all)
		}
	}
}

// Divisions are named by their number of persistent services.
func TestKernelFollowsServicesAndProtocol(t *testing.T) {
	var (
		current atomic.Pointer[settings.Share]
		listed  []services.Virtual
		loaded  string
		refusal error
	)
	share := natShare()
	share.Inside = nil
	current.Store(share)
	r := New(slog.New(slog.DiscardHandler), &current, func() ([]services.Virtual, error) { return listed, nil })
	p := &scripted{is: membership.Division{Shape: share.Shape()}}
	r.protocol, r.want, r.differ = p, func(string) {}, func(string) []string { return nil }
	r.kernel.Prepare = func(_ context.Context, from, to partition.Plan) error {
		if p.is.Next != 0 || p.is.UnderWay {
			t.Errorf("the kernel's divisions are replaced during %+v", p.is)
		}
		loaded = fmt.Sprint(len(from.Services), " to ", len(to.Services))
		return refusal
	}
	begin := func() { p.is.UnderWay = true }
	switchOver := func() { p.is.Shape, p.is.Next = p.is.Next, 0 }
	end := func() { p.is.UnderWay, p.is.Next = false, 0 }
	for _, step := range []struct {
		what     string
		do       func()
		services int
		loads    string
		offers   bool
		divided  int
		why      string
	}{
		{what: "nothing changes"},
		{what: "a service comes", services: 1, loads: "0 to 1", offers: true},
		{what: "the others lack it", services: 1, offers: true},
		{what: "it goes again", loads: "0 to 0"},
		{what: "the kernel refuses", do: func() { refusal = errors.New("no memory") }, services: 1, loads: "0 to 1", why: "no memory"},
		{what: "a moment later", do: func() { refusal = nil }, services: 1, loads: "0 to 0", why: "no memory"},
		{what: "the retry is due", do: func() { r.refused.until = time.Now() }, services: 1, loads: "0 to 1", offers: true},
		{what: "a second service in the middle", do: begin, services: 2, offers: true},
		{what: "the switch", do: switchOver, services: 2, divided: 1},
		{what: "the end of the first change", do: end, services: 2, loads: "1 to 2", offers: true, divided: 1},
		{what: "the second is given up", do: end, services: 2, loads: "1 to 1", divided: 1, why: "retrying in 2s"},
		{what: "it is tried again", do: func() { r.refused.until = time.Now() }, services: 2, loads: "1 to 2", offers: true, divided: 1},
		{what: "a cut", do: func() { p.is.Cut = true }, services: 2, offers: true, divided: 1, why: "hear each other"},
		{what: "it succeeds unseen", do: switchOver, services: 2, loads: "2 to 2", divided: 2},
		{what: "all is done", services: 2, divided: 2},
	} {
		listed, loaded = nil, ""
		for i := range step.services {
			at := fmt.Sprint("10.9.0.100:", 80+i)
			listed = append(listed, services.Virtual{Service: sarutest.Service(partition.TCP, at, ipvs.ServicePersistent, 0xffffffff)})
		}
		if step.do != nil {
			step.do()
		}
		if err := r.look(t.Context()); err != nil {
			t.Fatal(err)
		}
		if divided := len(current.Load().Services); loaded != step.loads || (p.is.Next != 0) != step.offers || divided != step.divided {
			t.Fatalf("loaded %q, offers %x, divided by %d; want %+v", loaded, p.is.Next, divided, step)
		}
		if r.Changing() != p.is.UnderWay {
			t.Errorf("%s: Changing is %v", step.what, r.Changing())
		}
		if why := r.Why(); !strings.Contains(why, step.why) || step.why == "" && why != "" {
			t.Errorf("%s: the obstacle is %q, want %q", step.what, why, step.why)
		}
	}
}
