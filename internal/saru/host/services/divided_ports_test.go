package services

import (
	"fmt"
	"testing"

	"saru/internal/interdaemon/natports"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/sarutest"
)

func TestNewPortWaitsOnlyWhereSeveralDirectorsServeIt(t *testing.T) {
	own, foreign := sarutest.Service(6, "10.9.0.100:80", 0, 0), sarutest.Service(6, "10.8.0.1:80", 0, 0)
	configured := natports.Ports{}
	configured.Add(own, 8080, 8081)
	configured.Add(foreign, 8081)
	active, single, direct := natShare(), natShare(), natShare()
	active.Mode = settings.ModeFlood
	single.Mode = settings.ModeSingle
	direct.RealServerSide = nil
	services := []VirtualService{{own, []uint16{8080}}}
	dir := t.TempDir()
	for _, c := range []struct {
		what     string
		share    *settings.Share
		services []VirtualService
		want     string
	}{
		{"active/active", active, services, "[8081]"},
		{"mode single", single, services, "[]"},
		{"the service had no server under NAT", active, []VirtualService{{own, nil}}, "[8080 8081]"},
		{"the director is starting", active, nil, "[]"},
		{"no gateway", direct, services, "[]"},
	} {
		u := DivisionUpdater{activeDivision: derivedDivision{services: c.services, settings: c.share}}
		divided := u.listDividedPorts()
		if err := natports.WriteDivision(natports.DivisionFilePath(dir, "saru.sock"), divided.addrs, divided.ports); err != nil {
			t.Fatal(err)
		}
		waiting := natports.FindUndivided(dir, configured)
		if fmt.Sprint(waiting.ForService(own)) != c.want || waiting.ForService(foreign) != nil {
			t.Errorf("%s: %v wait, want %s", c.what, waiting, c.want)
		}
	}
}
