package prober

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/internal/saru/probe"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
)

// Services that would keep a trace of a probe, or cannot be connected to, are not
// tried; without any the director itself is.
func TestTargets(t *testing.T) {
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
		{true, traced, []target{{at: netip.MustParseAddrPort("10.9.0.100:9")}, {at: netip.MustParseAddrPort("10.9.7.0:9")}}},
		{true, []ipvs.Service{{Family: unix.AF_INET, FWMark: 5, Flags: ipvs.ServicePersistent}}, nil},
		{true, []ipvs.Service{at(partition.TCP, "10.9.0.100:0", func(s *ipvs.Service) { s.Flags = ipvs.ServicePersistent })}, []target{{at: netip.MustParseAddrPort("10.9.7.0:9")}}},
		{false, nil, []target{{at: netip.MustParseAddrPort("[2001:db8::100]:9")}}},
	} {
		if got := (&clientWay{is4: c.is4}).targetsOf(vips, c.all, nil); !reflect.DeepEqual(got, c.want) {
			t.Errorf("IPv4 %v: %v, want %v", c.is4, got, c.want)
		}
	}
}

// A probe falls into a bucket of the director that it is for, or there is none.
func TestQuestions(t *testing.T) {
	for _, c := range []struct {
		sense   string
		buckets int
		has     int // of them
		always  bool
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
			f := newClientWay("d1", 1, true, false)
			f.own, f.divides, f.targets = netip.MustParseAddr("10.9.0.2"), s, f.targetsOf(s.VIPs, nil, nil)
			var err error
			if f.divider, err = partition.NewDivider(s.Plan()); err != nil {
				t.Fatal(err)
			}
			h := &held{}
			for b := range c.has {
				h.now.Add(c.buckets - 1 - b)
			}
			if _, _, ok := f.question(probe.Attempt{To: "d2", Kind: probe.Handshake}, h); ok {
				t.Errorf("%s by %s: asked in buckets that were just taken", c.sense, method)
			}
			h.before = []partition.Set{h.now, h.now}
			q, b, ok := f.question(probe.Attempt{To: "d2", Kind: probe.Handshake}, h)
			if !ok {
				if c.always {
					t.Errorf("%s by %s, %d of %d buckets: no probe", c.sense, method, c.has, c.buckets)
				}
				continue
			}
			p := partition.Packet{Src: q.From.Addr(), Dst: q.To.Addr(), Proto: partition.TCP, SrcPort: q.From.Port(), DstPort: q.To.Port(), Opens: true}
			if d := f.divider.Decide(&p); d.Bucket != b || !h.now.Has(b) || q.MAC != [6]byte(s.MAC) || !q.Handshake {
				t.Errorf("%s by %s: %+v for bucket %d is %+v", c.sense, method, q, b, d)
			}
			if _, _, ok := f.question(probe.Attempt{To: "d2", Kind: probe.Touch}, h); ok {
				t.Errorf("%s by %s: touched in buckets where it may be silent", c.sense, method)
			}
			h.before = slices.Repeat(h.before, settledFor)
			for range 20 {
				if touch, _, _ := f.question(probe.Attempt{To: "d2", Kind: probe.Touch}, h); touch.From.Port()%2 == q.From.Port()%2 {
					t.Fatalf("%s by %s: a touch from %v may complete a handshake such as %v", c.sense, method, touch.From, q.From)
				}
			}
		}
	}
}

// Only the director itself refuses: what has another MAC, or was forwarded, comes from
// a real server.
func TestOutcomes(t *testing.T) {
	h, other := &held{mac: [6]byte{2, 1}}, [6]byte{2, 2}
	f := newClientWay("d1", 1, true, false)
	f.targets = []target{{serves: true}, {}}
	touch, hand, any := probe.Attempt{To: "d2"}, probe.Attempt{To: "d2", Kind: probe.Handshake}, probe.Attempt{To: "d2", Kind: probe.Handshake, Service: 1}
	for _, c := range []struct {
		a    probe.Attempt
		r    Reply
		want probe.Outcome
	}{
		{hand, Reply{}, probe.Void},
		{hand, Reply{Sent: true}, probe.Silence},
		{hand, Reply{Sent: true, Came: true, MAC: h.mac, Hops: 64}, probe.Declined}, // not known yet how its own look
		{touch, Reply{Sent: true, Came: true, MAC: h.mac, Hops: 64}, probe.Refused},
		{hand, Reply{Sent: true, Came: true, MAC: h.mac, Hops: 64}, probe.Refused},
		{hand, Reply{Sent: true, Came: true, MAC: h.mac, Hops: 63}, probe.Declined},
		{hand, Reply{Sent: true, Came: true, MAC: other, Hops: 64}, probe.Declined},
		{hand, Reply{Sent: true, Came: true, MAC: other, Hops: 64, Accepted: true}, probe.Accepted},
		{any, Reply{Sent: true, Came: true, MAC: h.mac, Hops: 64}, probe.Accepted},
	} {
		if got := f.outcome(c.a, c.r, h); got != c.want {
			t.Errorf("%+v, %+v: %v, want %v", c.a, c.r, got, c.want)
		}
	}
}

// A router that passes no probe on is left alone, until another director finds that it does.
func TestRouterIsScouted(t *testing.T) {
	w := newClientWay("d1", 1, true, true)
	w.own, w.router, w.divider, w.targets = netip.MustParseAddr("10.9.0.2"), [6]byte{2}, &partition.Divider{}, []target{{serves: true}}
	h := &held{}
	h.now.Add(1)
	h.before = []partition.Set{h.now, h.now}
	var now time.Duration
	minute := func(reports map[string]probe.Report) (sent int) {
		for end := now + time.Minute; now < end; now += time.Second {
			w.look(now, map[string]*held{"d1": h, "d2": h}, reports)
			for _, a := range w.watcher.Next(now, w.field) {
				w.done(now, a, probe.Silence)
				sent++
			}
		}
		return sent
	}
	if sent := minute(nil); sent != scouts || w.counts {
		t.Errorf("%d probes without an answer; the way counts: %v", sent, w.counts)
	}
	if sent := minute(map[string]probe.Report{"d2": {Views: map[string]probe.View{"d1": probe.Serves}}}); sent != 60 || !w.counts {
		t.Errorf("%d probes after another's was answered; the way counts: %v", sent, w.counts)
	}
}

// Storm control explains the failure of the director that found it, a stale VIP everybody's.
func TestCausesOf(t *testing.T) {
	all := map[string]bulletin{"d1": {causes: "sv"}, "d2": {causes: "?"}}
	for name, storm := range map[string]bool{"d1": true, "d2": false} {
		s := api.ClientsStatus{Causes: causesOf(name, all)}
		if got := s.FailureText(); strings.Contains(got, "storm control") != storm || !strings.Contains(got, "stale VIP") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func FuzzBulletin(f *testing.F) {
	f.Add("0tw3fa9c1s/ f 10.9.0.2,2001:db8::2 later")
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		b := parseBulletin(text)
		if again := parseBulletin(b.text()); len(b.from) > 2 || !reflect.DeepEqual(b, again) {
			t.Errorf("%q is %+v, and then %+v", text, b, again)
		}
	})
}
