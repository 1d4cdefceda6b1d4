package prober

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/probe"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
)

// Probes avoid services that would keep a template, and services that are not TCP. Without any
// other service they go to a closed port.
func TestTargetsLeaveNoTemplateInIPVS(t *testing.T) {
	vips := []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32"), netip.MustParsePrefix("10.9.7.0/24"), netip.MustParsePrefix("2001:db8::100/128")}
	at := func(proto uint8, at string, change ...func(*ipvs.Service)) ipvs.Service {
		s := ipvs.Service{Family: unix.AF_INET, Protocol: proto, Addr: netip.MustParseAddrPort(at)}
		for _, f := range change {
			f(&s)
		}
		return s
	}
	traced := []ipvs.Service{
		at(partition.UDP, "10.9.0.100:53"), at(partition.TCP, "10.9.0.100:21"), at(partition.TCP, "10.9.0.99:80"),
		at(partition.TCP, "10.9.0.100:443", func(s *ipvs.Service) { s.Flags = ipvs.ServicePersistent }),
		{Family: unix.AF_INET, FWMark: 5},
	}
	good := []ipvs.Service{at(partition.TCP, "10.9.7.3:80"), at(partition.TCP, "10.9.0.100:80"), at(partition.TCP, "[2001:db8::100]:80")}
	for _, c := range []struct {
		is4  bool
		all  []ipvs.Service
		want []target
	}{
		{true, append(good, traced...), []target{{netip.MustParseAddrPort("10.9.0.100:80"), true}, {netip.MustParseAddrPort("10.9.7.3:80"), true}}},
		{false, append(good, traced...), []target{{netip.MustParseAddrPort("[2001:db8::100]:80"), true}}},
		{true, traced, []target{{addr: netip.MustParseAddrPort("10.9.0.100:9")}, {addr: netip.MustParseAddrPort("10.9.7.0:9")}}},
		{true, []ipvs.Service{{Family: unix.AF_INET, FWMark: 5, Flags: ipvs.ServicePersistent}}, nil},
		{true, []ipvs.Service{at(partition.TCP, "10.9.0.100:0", func(s *ipvs.Service) { s.Flags = ipvs.ServicePersistent })}, []target{{addr: netip.MustParseAddrPort("10.9.7.0:9")}}},
		{false, nil, []target{{addr: netip.MustParseAddrPort("[2001:db8::100]:9")}}},
	} {
		if got := (&probePath{is4: c.is4}).selectTargets(vips, c.all, nil); !reflect.DeepEqual(got, c.want) {
			t.Errorf("IPv4 %v: %v, want %v", c.is4, got, c.want)
		}
	}
}

// A probe falls into a bucket of the probed director, or is not sent.
func TestProbeFallsIntoBucketOfProbedDirector(t *testing.T) {
	for _, c := range []struct {
		sense   string
		buckets int
		// openBuckets is how many of the buckets the probed director has.
		has    int
		always bool
	}{
		{"src-port", 256, 1, true},
		{"src-port", 4096, 3, true},
		{"src-addr", 256, 255, false},
		{"src-addr", 256, 1, false},
	} {
		for _, method := range []string{"hash", "block"} {
			s := &settings.Share{VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100")), IPVS: true, Buckets: c.buckets, MAC: []byte{2, 0, 0, 0, 0, 9}}
			s.Sense, _ = partition.ParseSense(c.sense)
			s.Method, _ = partition.ParseMethod(method)
			f := newProbePath("d1", 1, true, false)
			f.sourceAddr, f.settings, f.targets = netip.MustParseAddr("10.9.0.2"), s, f.selectTargets(s.VIPs, nil, nil)
			var err error
			if f.divider, err = partition.NewDivider(s.Plan()); err != nil {
				t.Fatal(err)
			}
			h := &bucketHistory{}
			for b := range c.has {
				h.current.Add(c.buckets - 1 - b)
			}
			if _, _, ok := f.requestFor(probe.Attempt{To: "d2", Kind: probe.SYN}, h); ok {
				t.Errorf("%s by %s: asked in buckets that were just taken", c.sense, method)
			}
			h.samples = []partition.Set{h.current, h.current}
			q, b, ok := f.requestFor(probe.Attempt{To: "d2", Kind: probe.SYN}, h)
			if !ok {
				if c.always {
					t.Errorf("%s by %s, %d of %d buckets: no probe", c.sense, method, c.has, c.buckets)
				}
				continue
			}
			p := partition.Packet{Src: q.From.Addr(), Dst: q.To.Addr(), Proto: partition.TCP, SrcPort: q.From.Port(), DstPort: q.To.Port(), Opens: true}
			if d := f.divider.Decide(&p); d.Bucket != b || !h.current.Has(b) || q.MAC != [6]byte(s.MAC) || !q.SYN {
				t.Errorf("%s by %s: %+v for bucket %d is %+v", c.sense, method, q, b, d)
			}
			if _, _, ok := f.requestFor(probe.Attempt{To: "d2", Kind: probe.ACK}, h); ok {
				t.Errorf("%s by %s: touched in buckets where it may be silent", c.sense, method)
			}
			h.samples = slices.Repeat(h.samples, settledSeconds)
			for range 20 {
				if touch, _, _ := f.requestFor(probe.Attempt{To: "d2", Kind: probe.ACK}, h); touch.From.Port()%2 == q.From.Port()%2 {
					t.Fatalf("%s by %s: a touch from %v may complete a handshake such as %v", c.sense, method, touch.From, q.From)
				}
			}
		}
	}
}

// A reset with another MAC or a lower TTL comes from a real server, not from the director.
func TestResetsOfDirectorAndServerAreDistinguished(t *testing.T) {
	h, other := &bucketHistory{mac: [6]byte{2, 1}}, [6]byte{2, 2}
	f := newProbePath("d1", 1, true, false)
	f.targets = []target{{expectsAccept: true}, {}}
	touch, hand, any := probe.Attempt{To: "d2"}, probe.Attempt{To: "d2", Kind: probe.SYN}, probe.Attempt{To: "d2", Kind: probe.SYN, Service: 1}
	for _, c := range []struct {
		a    probe.Attempt
		r    Reply
		want probe.Outcome
	}{
		{hand, Reply{}, probe.Inconclusive},
		{hand, Reply{Sent: true}, probe.NoReply},
		// The TTL of the director's own resets is not known yet.
		{hand, Reply{Sent: true, Received: true, MAC: h.mac, TTL: 64}, probe.ResetByServer},
		{touch, Reply{Sent: true, Received: true, MAC: h.mac, TTL: 64}, probe.ResetByDirector},
		{hand, Reply{Sent: true, Received: true, MAC: h.mac, TTL: 64}, probe.ResetByDirector},
		{hand, Reply{Sent: true, Received: true, MAC: h.mac, TTL: 63}, probe.ResetByServer},
		{hand, Reply{Sent: true, Received: true, MAC: other, TTL: 64}, probe.ResetByServer},
		{hand, Reply{Sent: true, Received: true, MAC: other, TTL: 64, Accepted: true}, probe.Accepted},
		{any, Reply{Sent: true, Received: true, MAC: h.mac, TTL: 64}, probe.Accepted},
	} {
		if got := f.classifyReply(c.a, c.r, h); got != c.want {
			t.Errorf("%+v, %+v: %v, want %v", c.a, c.r, got, c.want)
		}
	}
}

// A router that passes no probe on gets no more, until another director finds that it does.
func TestRouterGetsFewProbesUntilOneIsAnswered(t *testing.T) {
	w := newProbePath("d1", 1, true, true)
	w.sourceAddr, w.routerMAC, w.divider, w.targets = netip.MustParseAddr("10.9.0.2"), [6]byte{2}, &partition.Divider{}, []target{{expectsAccept: true}}
	h := &bucketHistory{}
	h.current.Add(1)
	h.samples = []partition.Set{h.current, h.current}
	var now time.Duration
	minute := func(reports map[string]probe.Report) (sent int) {
		for end := now + time.Minute; now < end; now += time.Second {
			w.updateCluster(now, map[string]*bucketHistory{"d1": h, "d2": h}, reports)
			for _, a := range w.watcher.DueProbes(now, w.cluster) {
				w.recordOutcome(now, a, probe.NoReply)
				sent++
			}
		}
		return sent
	}
	if sent := minute(nil); sent != testProbes || w.isUsable {
		t.Errorf("%d probes without an answer; the way counts: %v", sent, w.isUsable)
	}
	if sent := minute(map[string]probe.Report{"d2": {Views: map[string]probe.View{"d1": probe.Serving}}}); sent != 60 || !w.isUsable {
		t.Errorf("%d probes after another's was answered; the way counts: %v", sent, w.isUsable)
	}
}

// A director that waits for keepalived does not know the services. Its probes of a closed port
// must not clear a director that reaches no real server.
func TestDirectorWithEmptyIPVSSendsNoProbes(t *testing.T) {
	s := &settings.Share{VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100")), IPVS: true, Buckets: 256, Sense: partition.SrcPort, Method: partition.ByHash}
	full := partition.FullSet(s.Buckets)
	h := &bucketHistory{current: full, samples: []partition.Set{full, full}}
	udp := func(at string) []services.Virtual {
		return []services.Virtual{{Service: ipvs.Service{Family: unix.AF_INET, Protocol: partition.UDP, Addr: netip.MustParseAddrPort(at)}}}
	}
	for _, c := range []struct {
		name     string
		services []services.Virtual
		want     probe.View
	}{
		{"no service", nil, probe.Unknown},
		{"another share's", udp("10.9.0.99:53"), probe.Unknown},
		{"UDP", udp("10.9.0.100:53"), probe.Serving},
		{"a mark", []services.Virtual{{Service: ipvs.Service{Family: unix.AF_INET, FWMark: 1}}}, probe.Serving},
	} {
		w := newProbePath("d1", 1, true, false)
		w.refresh(s, func() ([]services.Virtual, error) { return c.services, nil }, time.Second, true)
		w.sourceAddr = netip.MustParseAddr("10.9.0.2")
		w.updateCluster(time.Second, map[string]*bucketHistory{"d1": {}, "d2": h}, nil)
		for _, a := range w.watcher.DueProbes(time.Second, w.cluster) {
			w.recordOutcome(time.Second, a, w.classifyReply(a, Reply{Sent: true, Received: true}, h))
		}
		if got := w.watcher.Report(time.Second).Views["d2"]; got != c.want {
			t.Errorf("%s: it reports %q, want %q", c.name, got, c.want)
		}
	}
}
