package prober

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/nl"
	"saru/internal/saru/probe"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/lan"
)

const (
	// readTargetsEvery is how often the services and own addresses are read.
	readTargetsEvery = 2 * time.Second
	// maxTargets limits probing to the first services.
	maxTargets = 64
	// A router that has passed no probe on gets so many, and then none for so long: it may log them.
	scouts, scoutEvery = 12, 5 * time.Minute

	firstPort, ports = 1024, 65536 - 1024 // that probes come from
	discardPort      = 9                  // RFC 863: nobody serves it
)

// A target is where probes go.
type target struct {
	at     netip.AddrPort
	serves bool // a real server accepts connections; else any answer is a good one
}

// A clientWay is one way by which clients come: by IPv4 or IPv6, from the LAN or through its
// router. Directors are compared on each way by itself.
//
// A switch that routes may flood a director's frames, and not those that it has routed. So
// probes are also handed to the router. Not every router sends a packet back to the LAN that it
// came from: that way counts once a probe was answered on it.
type clientWay struct {
	is4    bool
	routed bool
	router [6]byte       // zero if there is none
	counts bool          // verdicts rest on this way
	scouts int           // probes sent while it did not count
	rests  time.Duration // until when no more of them are sent

	watcher *probe.Watcher
	field   probe.Field
	reports map[string]probe.Report // the latest, by director
	own     netip.Addr              // source of probes; invalid if none are sent
	why     string                  // why no probes are sent
	targets []target
	read    time.Duration    // when these two were, or 0
	hops    map[string]uint8 // that a reset of each director's own had left
	divider *partition.Divider
	divides *settings.Share // that divider is of
}

func newClientWay(node string, shares int, is4, routed bool) *clientWay {
	return &clientWay{is4: is4, routed: routed, counts: !routed, watcher: probe.NewWatcher(node, max(1, shares)), hops: map[string]uint8{}}
}

func (w *clientWay) String() string {
	name := "IPv6"
	if w.is4 {
		name = "IPv4"
	}
	if w.routed {
		name += " through the router"
	}
	return name
}

// probes describes the way's probes to an operator.
func (w *clientWay) probes() string {
	if len(w.targets) > 0 && !w.field.Served {
		return fmt.Sprintf("%v, to the closed TCP port %d", w, discardPort)
	}
	return w.String()
}

// able reports whether this director can try others.
func (w *clientWay) able() bool {
	return w.own.IsValid() && w.divider != nil && len(w.targets) > 0 && (!w.routed || w.router != [6]byte{})
}

// done records the outcome of a probe.
func (w *clientWay) done(now time.Duration, a probe.Attempt, o probe.Outcome) {
	w.watcher.Done(now, a, o)
	if w.counts {
		return
	}
	if w.scouts++; w.scouts%scouts == 0 {
		w.rests = now + scoutEvery
	}
}

// touchable returns the buckets in which a director resets a Touch.
func (w *clientWay) touchable(h *held) partition.Set {
	if w.local() {
		return h.since(heldFor)
	}
	return h.since(settledFor)
}

// local reports whether the directors answer clients themselves.
func (w *clientWay) local() bool { return w.divides != nil && !w.divides.IPVS }

// follow updates the divider. If try is set, it also reads the source address and the
// targets.
func (w *clientWay) follow(s *settings.Share, read func() ([]services.Virtual, error), now time.Duration, try bool) {
	if w.divides != s {
		w.divides = s
		w.divider, _ = partition.NewDivider(s.Plan()) // it was good when the share was divided
	}
	if !try {
		w.own, w.why, w.read = netip.Addr{}, "share.probe = \"off\"", 0
		return
	}
	if w.read != 0 && now-w.read < readTargetsEvery {
		return
	}
	w.read = now
	if w.own, w.why = w.address(s), ""; !w.own.IsValid() {
		w.why = "no address of its own on " + s.Interface
	}
	if w.is4 && lan.LogsMartians(s.Interface) {
		w.own, w.why = netip.Addr{}, "net.ipv4.conf."+s.Interface+".log_martians or net.ipv4.conf.all.log_martians is 1, so the kernel would log every reply; set both to 0"
	}
	var all []ipvs.Service
	if s.IPVS {
		offered, err := read()
		if err != nil {
			return // as they were
		}
		for _, o := range offered {
			all = append(all, o.Service)
		}
		// Its probes would go to a closed port, and overrule those that try the services.
		if !slices.ContainsFunc(all, func(v ipvs.Service) bool { return services.IsServiceOf(s.VIPs, v) }) {
			w.targets, w.why = nil, "its IPVS has no virtual service for the share"
			return
		}
	}
	if w.targets = w.targetsOf(s.VIPs, all, s.ProbePorts); len(w.targets) == 0 {
		w.why = "every port of the virtual addresses may be persistent in IPVS"
	}
}

// address returns the interface's own address that probes come from.
func (w *clientWay) address(s *settings.Share) (own netip.Addr) {
	ifi, err := nl.Interface(s.Interface)
	if err != nil {
		return own
	}
	c, err := nl.Dial()
	if err != nil {
		return own
	}
	defer c.Close()
	all, err := c.Addrs(ifi.Index)
	if err != nil {
		return own
	}
	for _, a := range all {
		ip := a.Addr()
		virtual := slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Contains(ip) })
		if ip.Is4() == w.is4 && ip.IsGlobalUnicast() && !virtual {
			return ip
		}
	}
	return own
}

// targetsOf returns the TCP services that a probe leaves no trace in. A persistent
// service would keep a template. Without such services it returns a closed port, which
// the director resets unless a firewall hides it. ports are served by the directors
// themselves.
func (w *clientWay) targetsOf(vips []netip.Prefix, all []ipvs.Service, ports []uint16) (targets []target) {
	ours := func(a netip.Addr) bool {
		return a.Is4() == w.is4 && slices.ContainsFunc(vips, func(v netip.Prefix) bool { return v.Contains(a) })
	}
	for _, s := range all {
		if s.Protocol == partition.TCP && s.FWMark == 0 && s.Flags&ipvs.ServicePersistent == 0 && s.PEName == "" && !services.IsFTP(s) &&
			s.Addr.Port() != 0 && ours(s.Addr.Addr()) {
			targets = append(targets, target{s.Addr, true})
		}
	}
	for _, v := range vips {
		for _, port := range ports {
			if v.Addr().Is4() == w.is4 {
				targets = append(targets, target{netip.AddrPortFrom(v.Addr(), port), true})
			}
		}
	}
	slices.SortFunc(targets, func(a, b target) int { return a.at.Compare(b.at) })
	if len(targets) > 0 {
		return targets[:min(len(targets), maxTargets)]
	}
	for _, v := range vips {
		if v.Addr().Is4() == w.is4 && !slices.ContainsFunc(all, func(s ipvs.Service) bool { return persistsAnyPort(s, v.Addr()) }) {
			targets = append(targets, target{at: netip.AddrPortFrom(v.Addr(), discardPort)})
		}
	}
	return targets
}

// persistsAnyPort reports whether a service may make a template for any port of an address.
func persistsAnyPort(s ipvs.Service, a netip.Addr) bool {
	return s.Flags&ipvs.ServicePersistent != 0 &&
		(s.FWMark != 0 && a.Is4() == (s.Family == unix.AF_INET) || s.Protocol == partition.TCP && s.Addr == netip.AddrPortFrom(a, 0))
}

// look updates the list of directors that can be probed.
func (w *clientWay) look(now time.Duration, all map[string]*held, reports map[string]probe.Report) {
	for _, r := range reports {
		for _, v := range r.Views {
			w.counts = w.counts || v == probe.Serves
		}
	}
	w.reports = reports
	w.watcher.Hear(reports)
	sends := w.able() && (w.counts || now >= w.rests)
	w.field = probe.Field{Services: len(w.targets), Served: len(w.targets) > 0 && w.targets[0].serves, Local: w.local()}
	for name, h := range all {
		open, settled := h.since(heldFor), w.touchable(h)
		_, does := reports[name]
		w.field.Directors = append(w.field.Directors, probe.Director{Name: name, Reports: does, Open: sends && !open.Empty(), Settled: !settled.Empty()})
	}
	slices.SortFunc(w.field.Directors, func(a, b probe.Director) int { return cmp.Compare(a.Name, b.Name) })
}

// question returns the probe that an attempt asks for, and the bucket that it falls
// into. There is none if this director's address and ports lead to none of the other's
// buckets.
func (w *clientWay) question(a probe.Attempt, h *held) (q Request, bucket int, ok bool) {
	if h == nil || !w.able() {
		return q, 0, false
	}
	within := h.since(heldFor)
	if a.Kind == probe.Touch {
		within = w.touchable(h)
	}
	at := w.targets[a.Service%len(w.targets)].at
	port, bucket, ok := w.port(at, within, a.Kind)
	q = Request{MAC: h.mac, From: netip.AddrPortFrom(w.own, port), To: at, Handshake: a.Kind == probe.Handshake}
	if w.routed {
		q.MAC = w.router
	} else if !w.divides.Mode.UsesOwnMAC() {
		q.MAC = [6]byte(w.divides.MAC)
	}
	return q, bucket, ok && q.MAC != [6]byte{}
}

// port returns a source port by which a flow to a service falls into some buckets.
// Touches have even ports and handshakes odd ones: an ACK from the port of an earlier SYN would
// make its half-open entry in IPVS an established connection.
func (w *clientWay) port(to netip.AddrPort, within partition.Set, kind probe.Kind) (port uint16, bucket int, ok bool) {
	start, tries := rand.IntN(ports), ports
	if w.divider.DivisionOf(partition.TCP, to).Sense&partition.SrcPort == 0 {
		tries = 1
	}
	for i := range tries {
		port = uint16(firstPort+(start+i*stride)%ports)&^1 | uint16(kind)
		p := partition.Packet{Src: w.own, Dst: to.Addr(), Proto: partition.TCP, SrcPort: port, DstPort: to.Port(), Opens: true}
		if d := w.divider.Decide(&p); d.Class == partition.Open && within.Has(d.Bucket) {
			return port, d.Bucket, true
		}
	}
	return 0, 0, false
}

// stride has no divisor in common with ports, so all are met, and soon one of each
// block.
const stride = 10007

// outcome classifies an answer.
func (w *clientWay) outcome(a probe.Attempt, r Reply, h *held) probe.Outcome {
	switch {
	case !r.Sent:
		return probe.Void
	case !r.Came:
		return probe.Silence
	case a.Kind == probe.Touch:
		w.hops[a.To] = r.Hops
		return probe.Refused
	case r.Accepted || !w.targets[a.Service%len(w.targets)].serves:
		return probe.Accepted
	case w.local() || r.MAC == h.mac && r.Hops == w.hops[a.To]:
		return probe.Refused // a real server's reset has another MAC or TTL
	}
	return probe.Declined
}
