package prober

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/prefix"
	"saru/internal/kernel/nl"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
	"saru/partition/lan"
)

const (
	// targetRefreshInterval is how often the services and own addresses are read.
	targetRefreshInterval = 2 * time.Second
	// Until a probe through the router is answered, only routerTestProbeCount probes are sent
	// that way at a time, with a pause of routerTestPause, because the router may log them.
	routerTestProbeCount, routerTestPause = 12, 5 * time.Minute

	// Probes come from the sourcePortCount ports that begin at firstSourcePort.
	firstSourcePort, sourcePortCount = 1024, 65536 - 1024
	// discardPort is the port of RFC 863, which is practically always closed.
	discardPort = 9
)

// A probePath is one path by which clients arrive: by IPv4 or IPv6, from the LAN or through
// its router. Directors are compared on each path separately, and only those without the router move clients.
//
// A switch that routes may flood a director's frames, but not the frames that it has routed.
// So probes are also handed to the router. Not every router sends a packet back to the LAN
// that it came from, so that path counts only once a probe was answered on it. Directors with
// different routers are not compared on it, since either router may be the one that fails.
type probePath struct {
	// ownAddr is the result of findSourceAddr at ownAddrReadAt. isReadingOutdated is as in Config.
	ownAddr           netip.Addr
	ownAddrReadAt     time.Time
	isReadingOutdated func(readAt time.Time) bool
	// isVirtual is Config.IsVirtual.
	isVirtual func(netip.Addr) bool

	is4         bool
	isViaRouter bool
	// routerMAC is zero if the LAN has no default router.
	routerMAC [6]byte
	// routerID is the proberules.Report.RouterID of the last router that was known, or 0.
	routerID uint16
	// isUsable means that failures on this path are reported. The path through the
	// router becomes usable once a probe was answered on it.
	isUsable bool
	// failingSince has the directors whose probes through the router fail.
	failingSince map[string]time.Duration
	// testProbesSent counts the probes that were sent while the path was not usable.
	testProbesSent int
	// testProbesPausedUntil is when the next test probes may be sent.
	testProbesPausedUntil time.Duration

	scheduler *proberules.Scheduler
	cluster   proberules.Cluster
	clients   clientEvidence
	// reportByDirector has each director's latest report.
	reportByDirector map[string]proberules.Report
	// sourceAddr is the source of the probes. It is invalid if none are sent.
	sourceAddr netip.Addr
	// disabledReason explains why no probes are sent, or is "".
	disabledReason string
	targets        []probeTarget
	// named is Monitor.named.
	named []settings.Service
	// listRealServers returns the real servers of a service in IPVS. It may be nil.
	listRealServers func(ipvs.Service) ([]ipvs.Dest, error)
	// targetsRefreshedAt is when sourceAddr and targets were read, or 0.
	targetsRefreshedAt time.Duration
	// resetTTLByDirector has the TTL with which each director's own resets arrive.
	resetTTLByDirector map[string]uint8
	// commonVIPs limits the probes to the addresses that all directors have.
	commonVIPs []netip.Prefix
	divider    *partition.Divider
	// settings is what divider was built from.
	settings *settings.Share
}

func newProbePath(node string, shares int, is4, routed bool) *probePath {
	return &probePath{is4: is4, isViaRouter: routed, isUsable: !routed, scheduler: proberules.NewScheduler(node, max(1, shares)), resetTTLByDirector: map[string]uint8{}, failingSince: map[string]time.Duration{}}
}

func (p *probePath) String() string {
	name := "IPv6"
	if p.is4 {
		name = "IPv4"
	}
	if p.isViaRouter {
		name += " through the router"
	}
	return name
}

// describe describes the path's probes to an operator.
func (p *probePath) describe() string {
	if p.probesClosedPort() {
		return fmt.Sprintf("%v, to the closed TCP port %d", p, discardPort)
	}
	return p.String()
}

// describeServices words some of the path's services, or returns "".
func (p *probePath) describeServices(set proberules.ServiceSet) string {
	var addrs []netip.AddrPort
	for i, t := range p.targets {
		if set.Has(i) {
			addrs = append(addrs, t.addr)
		}
	}
	if len(addrs) == 0 {
		return ""
	}
	return listServices(addrs)
}

// softenForeignViews keeps directors from being compared by different services, as during a reload, and
// from being blamed by release 0.2.0, which notices too late that dead servers are back.
func (p *probePath) softenForeignViews(reports map[string]proberules.Report) {
	_, own, _ := p.scheduler.ServiceResults()
	for _, r := range reports {
		isOld := r.Services.ListID == 0
		hasOtherList := !isOld && p.directorsAreServers() && len(p.targets) > 0 && r.Services.ListID != own.ListID
		for name, v := range r.ViewByDirector {
			switch {
			case hasOtherList && v == proberules.ViewServing:
				r.ViewByDirector[name] = proberules.ViewDoubtful
			case hasOtherList && v.IsFinal(), isOld && v == proberules.ViewNoRealServer:
				r.ViewByDirector[name] = proberules.ViewUnclear
			}
		}
	}
}

func (p *probePath) wasEverAnswered() bool {
	_, _, everAnswered := p.scheduler.ServiceResults()
	return everAnswered != 0
}

func (p *probePath) probesClosedPort() bool { return len(p.targets) > 0 && !p.cluster.ExpectsSYNACK }

// canProbe reports whether this director can send probes on the path.
func (p *probePath) canProbe() bool {
	lacksRouter := p.isViaRouter && p.routerMAC == [6]byte{}
	hasAddrs := p.sourceAddr.IsValid() && len(p.targets) > 0
	return hasAddrs && p.divider != nil && !lacksRouter
}

// recordOutcome records the outcome of a probe.
func (p *probePath) recordOutcome(now time.Duration, a proberules.Attempt, o proberules.Outcome) {
	p.scheduler.RecordOutcome(now, a, o)
	if p.isUsable {
		return
	}
	p.testProbesSent++
	if p.testProbesSent%routerTestProbeCount == 0 {
		p.testProbesPausedUntil = now + routerTestPause
	}
}

// bucketsForACKProbes returns the buckets in which a director resets an ACK probe.
func (p *probePath) bucketsForACKProbes(h *bucketHistory) partition.Set {
	if p.directorsAreServers() {
		seconds := minBucketOpenSeconds
		if p.settings.KeepsLocalConns() {
			// A director holds its resets back in the buckets that it has just gained.
			seconds += int(settings.LocalResetDelay / time.Second)
		}
		return h.bucketsOpenForAtLeast(seconds).Minus(h.recentlyMovingBuckets())
	}
	if p.settings != nil && p.settings.HasNoFilter() {
		// The guard holds back the reset of every unknown connection.
		return partition.Set{}
	}
	return h.bucketsOpenForAtLeast(minBucketOpenSecondsForACK)
}

// directorsAreServers reports whether the directors answer clients themselves.
func (p *probePath) directorsAreServers() bool { return p.settings != nil && !p.settings.UsesIPVS }

// refreshTargets updates the divider. If probing is set, it also reads the source address and the
// targets.
func (p *probePath) refreshTargets(s *settings.Share, readServices func() ([]services.VirtualService, error), now time.Duration, probing bool) {
	if p.settings != s {
		p.settings = s
		p.ownAddrReadAt = time.Time{}
		// The plan was validated when the share adopted it.
		p.divider, _ = partition.NewDivider(s.Plan())
	}
	if !probing {
		p.sourceAddr = netip.Addr{}
		p.disabledReason = "share.probe = \"off\""
		p.targetsRefreshedAt = 0
		return
	}
	if p.targetsRefreshedAt != 0 && now-p.targetsRefreshedAt < targetRefreshInterval {
		return
	}
	p.targetsRefreshedAt = now
	if !p.ownAddr.IsValid() || p.isReadingOutdated(p.ownAddrReadAt) {
		p.ownAddrReadAt = time.Now()
		p.ownAddr = p.findSourceAddr(s)
	}
	p.sourceAddr = p.ownAddr
	p.disabledReason = ""
	if !p.sourceAddr.IsValid() {
		p.disabledReason = "no address of its own on " + s.Interface
	}
	// The servers or the firewall may admit the clients of another interface's addresses only there.
	// A link-local address is a gateway's, which offers no service and which no router reaches.
	vips := slices.DeleteFunc(s.VIPsOn(s.Interface), settings.IsLinkLocalVIP)
	if len(vips) > 0 {
		vips = prefix.Intersect(vips, p.commonVIPs)
		if len(vips) == 0 {
			p.targets = nil
			p.disabledReason = "it knows of no virtual IP that all directors have"
			return
		}
	}
	if !slices.ContainsFunc(vips, func(v netip.Prefix) bool { return v.Addr().Is4() == p.is4 }) {
		p.targets = nil
		p.disabledReason = "probes are sent on " + s.Interface + ", which has no such virtual IP"
		return
	}
	// A reply is a martian only where the virtual address is local.
	if p.is4 && s.OwnerNetwork == nil && lan.LogsMartians(s.Interface) {
		p.sourceAddr = netip.Addr{}
		p.disabledReason = "net.ipv4.conf." + s.Interface + ".log_martians or net.ipv4.conf.all.log_martians is 1, so the kernel would log every reply; set both to 0"
	}
	var all []ipvs.Service
	if s.UsesIPVS {
		offered, err := readServices()
		if err != nil {
			// Keep the previous targets.
			return
		}
		for _, o := range offered {
			all = append(all, o.Service)
		}
		// Without services, this director's probes would go to a closed port. Their success
		// would overrule the directors that probe the services.
		if !slices.ContainsFunc(all, func(v ipvs.Service) bool { return services.IsServiceOfVIPs(s.VIPs, v) }) {
			p.targets = nil
			p.disabledReason = "its IPVS has no virtual service for the share"
			return
		}
	}
	p.targets = p.selectTargets(vips, all, p.named)
	if len(p.targets) == 0 {
		p.disabledReason = "every port of the virtual IPs may be persistent in IPVS, or have a limit of connections"
	}
}

// findSourceAddr returns the interface's own address that probes come from. Their replies must
// reach this director, or the probed one gets the blame.
func (p *probePath) findSourceAddr(s *settings.Share) (own netip.Addr) {
	ifi, err := nl.InterfaceByName(s.Interface)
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
		if ip.Is4() != p.is4 || !ip.IsGlobalUnicast() || s.IsVIP(ip) {
			continue
		}
		isOfOtherShare := p.isVirtual != nil && p.isVirtual(ip)
		// An address also stays tentative if another host has it.
		isTentative := a.Flags&unix.IFA_F_TENTATIVE != 0
		if !isOfOtherShare && !isTentative {
			return ip
		}
	}
	return own
}

// updateCluster takes the latest reports, and updates the list of directors that can be
// probed.
func (p *probePath) updateCluster(now time.Duration, all map[string]*bucketHistory, reports map[string]proberules.Report) {
	for _, r := range reports {
		for _, v := range r.ViewByDirector {
			p.isUsable = p.isUsable || v == proberules.ViewServing
		}
	}
	p.reportByDirector = reports
	p.scheduler.NoteReports(now, reports)
	isPaused := !p.isUsable && now < p.testProbesPausedUntil
	sends := p.canProbe() && !isPaused
	p.cluster = proberules.Cluster{ExpectsSYNACK: len(p.targets) > 0 && p.targets[0].expectsSYNACK, IsPathUnproven: !p.isUsable}
	p.cluster.HasSingleOwner = p.settings != nil && p.settings.Mode.HasSingleOwner()
	for _, t := range p.targets {
		p.cluster.Services = append(p.cluster.Services, proberules.Service{Addr: t.addr, PinsProbesToOneServer: t.pinsProbesToOneServer, ServersID: t.serversID})
	}
	for name, h := range all {
		open := h.bucketsOpenForAtLeast(minBucketOpenSeconds)
		settled := p.bucketsForACKProbes(h)
		_, sendsReports := reports[name]
		p.cluster.Directors = append(p.cluster.Directors, proberules.Director{Name: name, SendsReports: sendsReports, HasBuckets: sends && !open.Empty(), ResetsUnknownConns: !settled.Empty()})
	}
	slices.SortFunc(p.cluster.Directors, func(a, b proberules.Director) int { return cmp.Compare(a.Name, b.Name) })
}

// requestFor returns the request for an attempt, and the bucket that it falls into. ok is
// false if no source port leads from this director's address to one of the peer's buckets.
func (p *probePath) requestFor(a proberules.Attempt, h *bucketHistory) (q Request, bucket int, ok bool) {
	if h == nil || !p.canProbe() {
		return q, 0, false
	}
	within := h.bucketsOpenForAtLeast(minBucketOpenSeconds)
	if a.Kind == proberules.ACKProbe {
		within = p.bucketsForACKProbes(h)
	}
	at := p.targets[a.ServiceIndex%len(p.targets)].addr
	port, bucket, ok := p.pickSourcePort(at, within, a.Kind)
	q = Request{DestinationMAC: h.directorMAC, From: netip.AddrPortFrom(p.sourceAddr, port), To: at, IsSYN: a.Kind == proberules.SYNProbe, PassesIPVS: !p.directorsAreServers()}
	if p.isViaRouter {
		q.DestinationMAC = p.routerMAC
	} else if !p.settings.Mode.UsesOwnMAC() {
		q.DestinationMAC = [6]byte(p.settings.MAC)
	}
	return q, bucket, ok && q.DestinationMAC != [6]byte{}
}

// pickSourcePort returns a source port with which a flow to the service to hashes into one of
// the buckets in within. ACK probes have even ports and SYNs odd ones, because an ACK from the
// port of an earlier SYN would turn its half-open entry in IPVS into an established
// connection.
func (p *probePath) pickSourcePort(to netip.AddrPort, within partition.Set, kind proberules.Kind) (port uint16, bucket int, ok bool) {
	start := rand.IntN(sourcePortCount)
	tries := sourcePortCount
	if p.divider.DivisionOf(partition.TCP, to).Sense&partition.SrcPort == 0 {
		tries = 1
	}
	for i := range tries {
		port = uint16(firstSourcePort+(start+i*sourcePortStride)%sourcePortCount)&^1 | uint16(kind)
		packet := partition.Packet{Src: p.sourceAddr, Dst: to.Addr(), Proto: partition.TCP, SrcPort: port, DstPort: to.Port(), Opens: true}
		if d := p.divider.Decide(&packet); d.Class == partition.Open && within.Has(d.Bucket) {
			return port, d.Bucket, true
		}
	}
	return 0, 0, false
}

// sourcePortStride is coprime with sourcePortCount, so the search visits every port. It is
// large, so the search soon visits each block of ports.
const sourcePortStride = 10007

// classifyReply returns the outcome of a probe.
func (p *probePath) classifyReply(a proberules.Attempt, r Reply, h *bucketHistory) proberules.Outcome {
	switch {
	case !r.WasProbeSent:
		return proberules.OutcomeInconclusive
	case !r.WasReceived:
		return proberules.OutcomeNoReply
	case a.Kind == proberules.ACKProbe:
		p.resetTTLByDirector[a.ToDirector] = r.TTL
		return proberules.ResetByDirector
	case r.IsSYNACK || !p.targets[a.ServiceIndex%len(p.targets)].expectsSYNACK:
		return proberules.OutcomeAccepted
	case p.directorsAreServers():
		return proberules.ResetByDirector
	case r.SourceMAC == h.directorMAC && r.TTL == p.resetTTLByDirector[a.ToDirector]:
		// A real server's reset would have another MAC or TTL.
		return proberules.ResetByDirector
	}
	return proberules.ResetByServer
}
