package preflight

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/kernel/capability"
	"saru/internal/kernel/tablesize"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/host/services"
	"saru/internal/saru/mode/fastpath"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition/bpf"
	"saru/partition/lan"
	"saru/partition/nft"
)

// checkSaru lists saru's configuration, and what the kernel and the LAN can do. It fails if saru
// would refuse to start, would have to wait, or would get all clients because an interface has
// a virtual address. configured are the services of checkd's file.
func checkSaru(ctx context.Context, l *checklist.List, cfg *settings.Config, configured []health.Service, how inspection) error {
	s := cfg.Shares[0]
	l.Detailf("node", "gossip %v, heartbeats UDP port %d, lease %v", s.BindAddr, s.BindAddr.Port()+1, s.Lease)
	keys := SurveyKeys(ctx, s)
	warnings := []string{keys.DescribeWrongKey(false), DescribeGatewayLimits(cfg.Shares)}
	for _, share := range cfg.Shares {
		warnings = append(warnings, share.Warnings()...)
		warnings = append(warnings, DescribeWrongInterface(ctx, []*settings.Share{share}), describeDirectorsBehindRouter(ctx, share))
		if risk := describePathMTURisk(share); !slices.Contains(warnings, risk) {
			warnings = append(warnings, risk)
		}
		listShare(l, share)
	}
	for _, text := range warnings {
		if text != "" {
			l.Warnf("saru", "%s", text)
		}
	}
	for _, note := range config.Migrate(cfg.Text).Notes {
		l.Notef("saru.toml", "%s", note)
	}
	listKeyLifetime(l, cfg)
	adviseNonlocalBind(l, cfg.Shares)
	noteSavedTables(l, "/etc/nftables.conf")
	noteSavedTables(l, "/etc/sysconfig/nftables.conf")
	// checkMachine tries again what the shares cannot do without.
	if how.isVerbose {
		l.Detailf("nftables", "%s", yesOrNo("yes", nft.Probe()))
		l.Detailf("nfqueue", "%s", yesOrNo("yes", nft.ProbeQueues()))
		listBPFSupport(l, cfg)
		listIPVSSupport(l, cfg)
	}
	if slices.ContainsFunc(cfg.Shares, func(s *settings.Share) bool { return s.HasAddresses() && s.Mode.UsesSharedMAC() }) {
		l.Notef("mode", "%s", settings.FloodingWarning)
	}
	listLANTests(l, cfg.Shares, how)
	errs := []error{services.CheckServersAreNoNextHops(cfg, configured)}
	for _, share := range cfg.Shares {
		errs = append(errs, checkNextHops(ctx, l, share, keys.HasOwnPeer))
	}
	if slices.ContainsFunc(cfg.Shares, (*settings.Share).HasAddresses) {
		listDroppingFirewallRules(l, slices.ContainsFunc(cfg.Shares, (*settings.Share).ForwardsReplies))
	}
	listStrictFilters(l, cfg)
	errs = append(errs, checkRoutedServices(l, cfg, configured))
	for _, share := range cfg.Shares {
		if err := checkMachine(share, how); err != nil {
			return errors.Join(err, errors.Join(errs...))
		}
	}
	return errors.Join(errs...)
}

// listLANTests lists who answers for each share's addresses, and whether the switch floods frames. That
// takes seconds, and is the same for all shares of an interface.
func listLANTests(l *checklist.List, shares []*settings.Share, how inspection) {
	type floodTest struct {
		device        string
		isOfBroadcast bool
	}
	isDone := map[floodTest]bool{}
	for _, s := range shares {
		if !s.HasLAN() {
			continue
		}
		isServed := listAddressOwners(l, s, s.Interface, how)
		if test := (floodTest{s.Interface, s.Mode.UsesOwnMAC()}); !isDone[test] {
			isDone[test] = true
			listFloodTestResult(l, s, isServed)
		}
		for _, device := range s.Interfaces()[1:] {
			listAddressOwners(l, s, device, how)
		}
	}
}

func listShare(l *checklist.List, s *settings.Share) {
	if !s.HasShare() {
		l.Notef("share", "none: no addresses are configured, membership only")
		return
	}
	label := fmt.Sprint("share ", s.ID)
	l.Notef(label, "%s", describeShare(s))
	if s.HasFilter() {
		l.Detailf(label, "MAC %v, %d buckets by %v", s.MAC, s.BucketCount, s.HashedField)
	}
	if len(s.NextHops) > 0 {
		l.Notef(label, "next hops %s", settings.JoinVIPs(s.NextHops))
	}
	if s.HasFastPath() {
		l.Notef(label, "fast path in %s", s.FastPath)
	}
	for _, source := range s.ListNATSources() {
		l.Notef(label, "full NAT from %v on %s", source.Addr, source.Interface)
	}
	if in := s.RealServerSide; in != nil {
		l.Notef("inside", "%v on %s, real servers in %s", in.GatewayAddr, in.Interface, settings.JoinVIPs(in.Networks))
		l.Detailf("inside", "MAC %v", in.SharedMAC)
	}
}

// describeShare names a share's addresses with their interfaces, and its mode.
func describeShare(s *settings.Share) string {
	if s.OnlyElects() {
		return "no address: it only elects an owner"
	}
	if s.Mode.IsRouted() {
		return settings.JoinVIPs(s.VIPs) + "; mode routed"
	}
	var places []string
	for _, device := range s.Interfaces() {
		places = append(places, cmp.Or(settings.JoinVIPs(s.VIPsOn(device)), "no address")+" on "+device)
	}
	for _, device := range s.InterfacesWithoutMAC() {
		places = append(places, settings.JoinVIPs(s.VIPsOn(device))+" on "+device)
	}
	return fmt.Sprintf("%s; mode %s", strings.Join(places, "; "), s.Mode)
}

// listBPFSupport lists whether backend bpf works here.
func listBPFSupport(l *checklist.List, cfg *settings.Config) {
	err := bpf.Probe(bpf.Options{WithoutPerfmon: true})
	if errors.Is(err, nft.ErrNotSupported) {
		err = fmt.Errorf("%w; it needs %s", err, capability.BPFRequirements)
	}
	if errors.Is(err, nft.ErrNotSupported) && bpf.Probe(bpf.Options{}) == nil {
		err = errors.New("this kernel takes the program only with CAP_PERFMON; " + perfmonAdvice)
	}
	l.Detailf("bpf", "%s", yesOrNo("yes", err))
	for _, share := range cfg.Shares {
		listBackendChoice(l, share)
		if share.UsesXDP {
			l.Detailf("XDP", "not tried on %s: attaching a program may take the link down", share.Interface)
		} else if share.HasFastPath() && share.FastPath == settings.FastPathXDP {
			l.Detailf("XDP", "not tried for the fast path: attaching a program may take the link down")
		}
	}
}

// listIPVSSupport lists whether the kernel has IPVS, and why not if a share needs it.
func listIPVSSupport(l *checklist.List, cfg *settings.Config) {
	text, err := probeIPVS()
	if errors.Is(err, ipvs.ErrNotSupported) && !slices.ContainsFunc(cfg.Shares, func(s *settings.Share) bool { return s.UsesIPVS }) {
		text, err = "no, and no share needs it", nil
	}
	l.Detailf("IPVS", "%s", yesOrNo(text, err))
}

// checkMachine returns everything that must change on this machine for the share.
func checkMachine(s *settings.Share, how inspection) error {
	if err := CheckKernel(s); err != nil {
		return err
	}
	if err := RecordMissingPrerequisites(s); err != nil {
		return err
	}
	errs := append(slices.Clone(s.MissingPrerequisites), fastpath.Check(s))
	if how.allowsStrayVIPs {
		return errors.Join(errs...)
	}
	for _, p := range addressesByLAN(s) {
		all, err := findStrayVIPs(s, p.vips)
		all = slices.DeleteFunc(all, func(a strayVIP) bool { return a.interfaceHasOnlyVIPs || a.device != p.device })
		errs = append(errs, err, strayVIPsError(all, s.OwnerNetwork != nil))
	}
	return errors.Join(errs...)
}

// strayVIPsError describes the stray addresses of one interface in one line. It returns nil if
// there are none.
func strayVIPsError(all []strayVIP, isLocalOnOwner bool) error {
	if len(all) == 0 {
		return nil
	}
	var addrs addressList
	for _, a := range all {
		addrs = append(addrs, a.prefix.Addr())
	}
	device := all[0].device
	advice := adviceToLeaveAddresses(addrs.choose("it", "them")) + "; otherwise " + ifcheck.AdviceToRemoveAddress(all[0].prefix, device)
	switch isSingle := len(addrs) == 1; {
	case isSingle && isLocalOnOwner:
		return fmt.Errorf("%v is on %s of this machine, which keeps it as a standby; %s", addrs, device, advice)
	case isSingle:
		return fmt.Errorf("%v is on %s of this machine, which then gets all clients; %s", addrs, device, advice)
	case isLocalOnOwner:
		return fmt.Errorf("%v are on %s of this machine, which keeps them as a standby; %s, and likewise for the others", addrs, device, advice)
	}
	return fmt.Errorf("%v are on %s of this machine, which then gets all clients; %s, and likewise for the others", addrs, device, advice)
}

// An addressList holds the addresses of which one line says the same.
type addressList []netip.Addr

func (l addressList) String() string {
	return printable.JoinAbbreviated(printable.Strings(l))
}

// choose returns the words that fit the number of addresses.
func (l addressList) choose(singular, plural string) string {
	if len(l) == 1 {
		return singular
	}
	return plural
}

// listKeyLifetime lists how often the key must be changed, for the number of nodes that the
// configuration names.
func listKeyLifetime(l *checklist.List, cfg *settings.Config) {
	s := cfg.Shares[0]
	nodes := len(s.JoinAddrs)
	if !slices.Contains(s.JoinAddrs, s.BindAddr) {
		nodes++
	}
	nodes = max(nodes, len(s.Voters))
	if nodes > 1 {
		add, days := l.Detailf, cfg.GossipKeyLifetimeDays(nodes)
		if days < 365 {
			add = l.Notef
		}
		add("key", "change it with 'saru rekey' within %d days of use by %d nodes", days, nodes)
	}
}

// chooseProbeTime returns how long 'saru check' waits for ARP replies and neighbour advertisements. Each
// address is asked for three times meanwhile, and a switch that inspects ARP limits the frames of a second.
func chooseProbeTime(addrCount int) time.Duration {
	if addrCount > 2 {
		return 3 * time.Second
	}
	return 900 * time.Millisecond
}

// listAddressOwners lists which hosts answer for the virtual addresses on device. It reports
// whether a director already serves with the shared MAC.
func listAddressOwners(l *checklist.List, s *settings.Share, device string, how inspection) (served bool) {
	var ask []netip.Addr
	for _, v := range s.VIPsOn(device) {
		if v.IsSingleIP() {
			ask = append(ask, v.Addr())
		}
	}
	own, err := lan.VIPsOnInterface(device, s.VIPsOn(device))
	if err != nil {
		l.Notef("addresses", "of this machine: not checked: %v", err)
	}
	addedBySaru := floatingip.ListOwnAddrs(s)
	if stray := addressList(slices.DeleteFunc(own, func(a netip.Addr) bool { return addedBySaru[a] })); len(stray) > 0 && !how.allowsStrayVIPs {
		l.Warnf("addresses", "%s%v is on %s: %s", stray.choose("", "each of "), stray, device, ifcheck.DescribeStrayVIPHarm(s.OwnerNetwork != nil))
	}
	found, err := lan.Probe(context.Background(), device, ask, chooseProbeTime(len(ask)))
	if err != nil {
		l.Notef("addresses", "not checked: %v", err)
		return false
	}
	for _, a := range groupByMAC(ask, found) {
		switch mac := found[a[0]]; {
		case mac == nil:
			l.Detailf("addresses", "%v: no other host on %s answers for %s", a, device, a.choose("it", "them"))
		case s.AcceptsSharedMAC() && bytes.Equal(mac, s.SharedMAC):
			served = true
			l.Detailf("addresses", "%v: served with the shared MAC already", a)
		case s.Mode.HasSingleOwner():
			l.Notef("addresses", "%v: answered by %v; is that the owner?", a, mac)
		case s.Mode.UsesOwnMAC():
			l.Notef("addresses", "%v: answered by %v; is that a director of this cluster?", a, mac)
		default:
			l.Warnf("addresses", "%v: answered by %v, which is not the shared MAC: remove the %s from that machine, or it keeps getting the clients; %s",
				a, mac, a.choose("address", "addresses"), fault.AdviseRealServer(a[0]))
		}
	}
	return served
}

// groupByMAC returns a list for each MAC that has answered, and one for the unanswered addresses.
func groupByMAC(addrs []netip.Addr, macByAddr map[netip.Addr]net.HardwareAddr) (groups []addressList) {
	for _, a := range addrs {
		i := slices.IndexFunc(groups, func(g addressList) bool { return bytes.Equal(macByAddr[g[0]], macByAddr[a]) })
		if i < 0 {
			i = len(groups)
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], a)
	}
	return groups
}

// listDroppingFirewallRules lists firewall rules that drop the share's packets.
func listDroppingFirewallRules(l *checklist.List, forwardsReplies bool) {
	all, err := nft.Obstacles(settings.TablePrefix, forwardsReplies)
	switch {
	case err != nil:
		l.Notef("other rules", "not read: %v", err)
	case len(all) == 0:
		l.Detailf("other rules", "no chain drops by default without saru's printed rules; print them again after you add a node or a service")
	}
	for _, o := range all {
		l.Notef("other rules", "%v", o)
	}
}

func yesOrNo(yes string, err error) string {
	if err != nil {
		return "no: " + err.Error()
	}
	return yes
}

func probeIPVS() (is string, err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	info, err := c.Info()
	if slots := tablesize.MaxBuckets(info.TableSize); err == nil && tablesize.IsSmall(slots) {
		return fmt.Sprintf("yes, with a hash table of only %d slots: %s", slots, tablesize.AdviseGrowth(slots)), nil
	}
	return "yes", err
}
