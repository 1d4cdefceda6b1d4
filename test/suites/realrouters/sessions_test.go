package realrouters

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

func TestVerdictFollowsDeadRoutingDaemons(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{}, func(s *scene) {
		s.awaitLevel(verdict.Healthy)
		s.must(s.d1.Speaker.Kill())
		s.awaitLevel(verdict.Degraded)
		s.must(s.d2.Speaker.Kill())
		s.must(s.d3.Speaker.Kill())
		s.awaitLevel(verdict.NotServed)
		for _, d := range s.Directors {
			var err error
			d.Speaker, err = d.StartSpeaker(s.ctx, s.directorConfig(d))
			s.must(err)
		}
		s.awaitLevel(verdict.Healthy)
	})
}

func TestDrainWithoutClientsFailsIfOthersHaveNoSession(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.stopSending()
	s.must(s.d1.Speaker.Kill())
	s.must(s.d2.Speaker.Kill())
	s.must(s.Await(func() error {
		var st api.Status
		err := s.d3.Ask(s.ctx, "saru", "/status", &st)
		for _, m := range st.Members {
			if m.Name != s.d3.Name && (m.Route == nil || !m.Route.IsUnrouted) {
				return fmt.Errorf("%s counts as routed", m.Name)
			}
		}
		return err
	}))
	if _, err := s.d3.RunSaru(s.ctx, "drain"); err == nil {
		t.Error("the only director with a route was drained without an error")
	}
	s.command(s.d1, "drain")
}

func TestEachFamilyNeedsItsSession(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.stopSending()
	s.awaitStatusText(s.d3, fmt.Sprintf("d1: %v is up, %v is up", s.d1.Gateway(), s.d1.Gateway6()))
	s.awaitLevel(verdict.Healthy)
	s.setIPv6Session("disable", s.d1, s.d2)
	for _, d := range []*Director{s.d1, s.d2} {
		s.awaitStatusText(s.d3, fmt.Sprintf("%s: %v is up, %v is down", d.Name, d.Gateway(), d.Gateway6()))
	}
	s.awaitStatusText(s.d3, "no BGP session for IPv6")
	s.awaitLevel(verdict.Degraded)
	if _, err := s.d3.RunSaru(s.ctx, "drain"); err == nil || !strings.Contains(err.Error(), "IPv6") {
		t.Errorf("the drain of the only director with an IPv6 route ends with %v", err)
	}
	s.command(s.d3, "undrain")
	s.command(s.d1, "drain")
	s.command(s.d1, "undrain")
	s.setIPv6Session("enable", s.d1, s.d2)
	s.awaitLevel(verdict.Healthy)
}

// In a rolling reboot the next drain begins when a director has just returned, and its sessions open one by one.
func TestDrainCountsSessionThatHasJustOpened(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.stopSending()
	s.command(s.d2, "drain")
	s.setIPv6Session("disable", s.d1)
	s.must(s.d1.Saru().Terminate(waitTimeout))
	s.must(s.d1.StartSaru())
	s.awaitFit(http.StatusOK, s.d1)
	s.awaitStatusText(s.d3, fmt.Sprintf("d1: %v is up", s.d1.Gateway()))
	s.setIPv6Session("enable", s.d1)
	s.awaitRoutes("d1 d3")
	s.command(s.d3, "drain")
}

// The cluster is healthy as soon as the returning director has its first session.
func TestDrainCountsSessionThatOpensMeanwhile(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.command(s.d2, "drain")
	s.setIPv6Session("disable", s.d1)
	s.must(s.d1.Saru().Terminate(waitTimeout))
	s.must(s.d1.StartSaru())
	s.awaitFit(http.StatusOK, s.d1)
	s.awaitStatusText(s.d3, fmt.Sprintf("d1: %v is up", s.d1.Gateway()))
	drained := make(chan error, 1)
	go func() {
		_, err := s.d3.RunSaru(s.ctx, "drain")
		drained <- err
	}()
	s.awaitFit(http.StatusServiceUnavailable, s.d3)
	time.Sleep(5 * time.Second) // BIRD's default delay before it connects.
	s.setIPv6Session("enable", s.d1)
	s.must(<-drained)
}

// A restarted partner is fit before its routing daemon has connected.
func TestStopInPairWaitsForPartnersFirstSession(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.must(s.d2.Saru().Terminate(waitTimeout))
	s.must(s.d1.Saru().Terminate(waitTimeout))
	_, err := s.d1.Run(s.ctx, "birdc", "disable", `"bgp*"`)
	s.must(err)
	s.must(s.d1.StartSaru())
	s.awaitFit(http.StatusOK, s.d1)
	s.withoutLoss(func() {
		stopped := make(chan error, 1)
		go func() { stopped <- s.d3.Saru().Terminate(waitTimeout) }()
		time.Sleep(5 * time.Second) // BIRD's default delay before it connects.
		_, err := s.d1.Run(s.ctx, "birdc", "enable", `"bgp*"`)
		s.must(err)
		s.must(<-stopped)
	})
}

// setIPv6Session enables or disables the session of the directors' BIRD.
func (s *scene) setIPv6Session(command string, directors ...*Director) {
	s.t.Helper()
	for _, d := range directors {
		_, err := d.Run(s.ctx, "birdc", command, "bgp2")
		s.must(err)
	}
}

// One session carries both families.
func TestUnnumberedSessionSufficesForBothFamilies(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD, Peers: Unnumbered})
	s.awaitStatusText(s.d3, "d1: fe80:")
	s.awaitLevel(verdict.Healthy)
	s.command(s.d1, "drain")
}

func TestStrictFilterIsNamedOnlyBesideAnotherDefaultRoute(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD})
	s.must(s.d1.Sysctl("net.ipv4.conf.all.rp_filter", "0"))
	s.must(s.d1.Sysctl("net.ipv4.conf.eth0.rp_filter", "1"))
	s.awaitStatusText(s.d3, "d1: 10.")
	time.Sleep(2 * time.Second)
	s.awaitLevel(verdict.Healthy)
	_, err := s.d1.Run(s.ctx, "sh", "-ec", fmt.Sprintf(`ip route add 10.8.0.0/16 via %v
		ip link add uplink up type veth peer name far; ip link set far up; ip route replace default dev uplink`, s.d1.Gateway()))
	s.must(err)
	s.awaitStatusText(s.d3, "net/ipv4/conf/eth0/rp_filter = 2")
	if out, _ := s.d1.RunSaru(s.ctx, "check"); !strings.Contains(out, "rp_filter") {
		t.Errorf("saru check says:\n%s", out)
	}
	s.must(s.d1.Sysctl("net.ipv4.conf.eth0.rp_filter", "2"))
	s.awaitLevel(verdict.Healthy)
}

func (s *scene) awaitStatusText(d *Director, text string) {
	s.t.Helper()
	s.must(s.poll(time.Second/2, func() error {
		out, _ := d.RunSaru(s.ctx, "status") // The exit status is the verdict.
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			return fmt.Errorf("the status lacks %q:\n%s", text, out)
		}
		return nil
	}))
}

func (s *scene) awaitLevel(want verdict.Level) {
	s.t.Helper()
	began := time.Now()
	s.must(s.Await(func() error {
		var st api.Status
		if err := s.d3.Ask(s.ctx, "saru", "/status", &st); err != nil {
			return err
		}
		if v := st.ClusterVerdict(); v.Level != want {
			return fmt.Errorf("the verdict is not %v: %s", want, v.Reason())
		}
		return nil
	}))
	s.t.Logf("%v after %v", want, time.Since(began).Round(time.Millisecond))
}
