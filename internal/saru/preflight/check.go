package preflight

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/config"
	"saru/internal/printable"
	"saru/internal/saru/ownernet"
	"saru/internal/saru/settings"
	"saru/internal/tablesize"
	"saru/ipvs"
	"saru/partition/bpf"
	"saru/partition/lan"
	"saru/partition/nft"
)

// Check prints the configuration, and what the kernel and the LAN can do. It fails if saru
// would refuse to start, would have to wait, or would get all clients because an interface has
// a virtual address.
func Check(ctx context.Context, w io.Writer, cfg *settings.Config) error {
	s := cfg.Shares[0]
	if cfg.File.IsBlank() {
		return config.Invalidf("%s", settings.SetupAdvice)
	}
	fmt.Fprintf(w, "configuration  good: node %s of cluster %s, gossip %v, heartbeats UDP port %d\n", s.NodeName, s.ClusterName, s.BindAddr, s.BindAddr.Port()+1)
	for _, share := range cfg.Shares {
		for _, warning := range share.Warnings() {
			fmt.Fprintf(w, "WARNING        %s\n", warning)
		}
		for _, text := range []string{DescribeWrongInterface(ctx, share), describeDirectorsBehindRouter(ctx, share)} {
			if text != "" {
				fmt.Fprintf(w, "WARNING        %s\n", text)
			}
		}
	}
	if text := DescribeWrongKey(ctx, s); text != "" {
		fmt.Fprintf(w, "WARNING        %s\n", text)
	}
	if s.HasShare() {
		fmt.Fprintf(w, "share          %s, lease %v\n", describeShare(s), s.Lease)
	} else {
		fmt.Fprintln(w, "share          none: no addresses are configured, membership only")
	}
	if in := s.RealServerSide; in != nil {
		fmt.Fprintf(w, "inside         %v on %s, MAC %v, real servers in %s\n", in.GatewayAddr, in.Interface, in.SharedMAC, settings.JoinVIPs(in.Networks))
	}
	printKeyLifetime(w, cfg)
	fmt.Fprintf(w, "nftables       %s\n", yesOrNo("yes", nft.Probe()))
	fmt.Fprintf(w, "nfqueue        %s\n", yesOrNo("yes", nft.ProbeQueues()))
	printBPFSupport(w, cfg)
	printIPVSSupport(w, cfg)
	if s.HasAddresses() && !s.Mode.IsRouted() {
		printDroppingFirewallRules(w, s)
		printFloodTestResult(w, s, printAddressOwners(w, s, s.Interface))
		for _, device := range s.Interfaces()[1:] {
			printAddressOwners(w, s, device)
		}
	}
	for _, o := range cfg.Shares[1:] {
		fmt.Fprintf(w, "share %-8d %s\n", o.ID, describeShare(o))
	}
	servicesErr := checkRoutedServices(ctx, w, cfg)
	for _, share := range cfg.Shares {
		if err := checkMachine(share); err != nil {
			return errors.Join(err, servicesErr)
		}
	}
	return servicesErr
}

// describeShare names a share's addresses with their interfaces, and its buckets.
func describeShare(s *settings.Share) string {
	if s.OnlyElects() {
		return "no address: it only elects an owner"
	}
	if s.Mode.IsRouted() {
		return settings.JoinVIPs(s.VIPs) + ", routed"
	}
	var places []string
	for _, device := range s.Interfaces() {
		places = append(places, fmt.Sprintf("%s on %s, MAC %v", cmp.Or(settings.JoinVIPs(s.VIPsOn(device)), "no address"), device, s.OwnMACOn(device)))
	}
	for _, device := range s.InterfacesWithoutMAC() {
		places = append(places, settings.JoinVIPs(s.VIPsOn(device))+" on "+device)
	}
	return fmt.Sprintf("%s, %d buckets by %v", strings.Join(places, "; "), s.BucketCount, s.HashedField)
}

// printBPFSupport prints whether backend bpf works here.
func printBPFSupport(w io.Writer, cfg *settings.Config) {
	err := bpf.Probe(bpf.Options{WithoutPerfmon: true})
	if errors.Is(err, nft.ErrNotSupported) {
		err = fmt.Errorf("%w; it needs %s", err, bpfRequirements)
	}
	if errors.Is(err, nft.ErrNotSupported) && bpf.Probe(bpf.Options{}) == nil {
		err = errors.New("this kernel takes the program only with CAP_PERFMON; " + perfmonAdvice)
	}
	fmt.Fprintf(w, "bpf            %s\n", yesOrNo("yes", err))
	for _, share := range cfg.Shares {
		printBackendChoice(w, share)
		if share.UsesXDP {
			fmt.Fprintf(w, "XDP            not tried on %s: attaching a program may take the link down\n", share.Interface)
		}
	}
}

// printIPVSSupport prints whether the kernel has IPVS, and why not if a share needs it.
func printIPVSSupport(w io.Writer, cfg *settings.Config) {
	text, err := probeIPVS()
	if errors.Is(err, ipvs.ErrNotSupported) && !slices.ContainsFunc(cfg.Shares, func(s *settings.Share) bool { return s.UsesIPVS }) {
		text, err = "no, and no share needs it", nil
	}
	fmt.Fprintf(w, "IPVS           %s\n", yesOrNo(text, err))
}

// checkMachine returns everything that must change on this machine for the share.
func checkMachine(s *settings.Share) error {
	if err := CheckKernel(s); err != nil {
		return err
	}
	if err := RecordMissingPrerequisites(s); err != nil {
		return err
	}
	errs := slices.Clone(s.MissingPrerequisites)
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
	first, pronoun, harm := all[0], addrs.choose("it", "them"), "which then gets all clients"
	if isLocalOnOwner {
		harm = "which keeps " + pronoun + " as a standby"
	}
	return fmt.Errorf("%v %s on %s of this machine, %s; %s; otherwise %s%s", addrs, addrs.choose("is", "are"), first.device, harm,
		adviceToLeaveAddresses(pronoun), AdviceToRemoveAddress(first.prefix, first.device), addrs.choose("", ", and likewise for the others"))
}

// An addressList holds the addresses of which one line says the same.
type addressList []netip.Addr

func (l addressList) String() string {
	texts := make([]string, len(l))
	for i, a := range l {
		texts[i] = a.String()
	}
	return strings.Join(printable.Abbreviate(texts), ", ")
}

// choose returns the words that fit the number of addresses.
func (l addressList) choose(singular, plural string) string {
	if len(l) == 1 {
		return singular
	}
	return plural
}

// printKeyLifetime prints how often the key must be changed, for the number of nodes that the
// configuration names.
func printKeyLifetime(w io.Writer, cfg *settings.Config) {
	s := cfg.Shares[0]
	nodes := len(s.JoinAddrs)
	if !slices.Contains(s.JoinAddrs, s.BindAddr) {
		nodes++
	}
	if nodes = max(nodes, len(s.Voters)); nodes > 1 {
		fmt.Fprintf(w, "key            change it within %d days of use by %d nodes; see \"Keys\" in operating.md\n", cfg.GossipKeyLifetimeDays(nodes), nodes)
	}
}

// addressProbeTimeout is how long 'saru check' waits for ARP replies and neighbour
// advertisements.
const addressProbeTimeout = 900 * time.Millisecond

// printAddressOwners prints which hosts answer for the virtual addresses on device. It reports
// whether a director already serves with the shared MAC.
func printAddressOwners(w io.Writer, s *settings.Share, device string) (served bool) {
	var ask []netip.Addr
	for _, v := range s.VIPsOn(device) {
		if v.IsSingleIP() {
			ask = append(ask, v.Addr())
		}
	}
	own, err := lan.VIPsOnInterface(device, s.VIPsOn(device))
	if err != nil {
		fmt.Fprintf(w, "addresses      of this machine: not checked: %v\n", err)
	}
	addedBySaru := ownernet.AddedAddrs(s.File.Control.Socket)
	if stray := addressList(slices.DeleteFunc(own, func(a netip.Addr) bool { return addedBySaru[a] })); len(stray) > 0 {
		fmt.Fprintf(w, "addresses      %s%v is on %s: %s\n", stray.choose("", "each of "), stray, device, DescribeStrayVIPHarm(s.OwnerNetwork != nil))
	}
	found, err := lan.Probe(context.Background(), device, ask, addressProbeTimeout)
	if err != nil {
		fmt.Fprintf(w, "addresses      not checked: %v\n", err)
		return false
	}
	var macs []string
	byMAC := map[string]addressList{}
	for _, a := range ask {
		mac := string(found[a])
		if byMAC[mac] == nil {
			macs = append(macs, mac)
		}
		byMAC[mac] = append(byMAC[mac], a)
	}
	for _, key := range macs {
		a := byMAC[key]
		switch mac := found[a[0]]; {
		case mac == nil:
			fmt.Fprintf(w, "addresses      %v: no other host on %s answers for %s\n", a, device, a.choose("it", "them"))
		case s.Mode.UsesSharedMAC() && bytes.Equal(mac, s.SharedMAC):
			served = true
			fmt.Fprintf(w, "addresses      %v: served with the shared MAC already\n", a)
		case s.Mode.HasSingleOwner():
			fmt.Fprintf(w, "addresses      %v: answered by %v; is that the owner?\n", a, mac)
		case s.Mode.ForwardsFrames():
			fmt.Fprintf(w, "addresses      %v: answered by %v; is that the master?\n", a, mac)
		default:
			fmt.Fprintf(w, "addresses      %v: ANSWERED BY %v, which is not the shared MAC: remove the %s from that machine, or it keeps getting the clients\n",
				a, mac, a.choose("address", "addresses"))
		}
	}
	return served
}

// printDroppingFirewallRules lists firewall rules that drop the share's packets.
func printDroppingFirewallRules(w io.Writer, s *settings.Share) {
	all, err := nft.Obstacles(settings.TablePrefix, s.RealServerSide != nil)
	switch {
	case err != nil:
		fmt.Fprintf(w, "other rules    not read: %v\n", err)
	case len(all) == 0:
		fmt.Fprintln(w, "other rules    no nftables rule drops the share's packets")
	}
	for _, o := range all {
		fmt.Fprintf(w, "other rules    %v\n", o)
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
	if buckets := tablesize.MaxBuckets(info); err == nil && tablesize.IsSmall(buckets) {
		return fmt.Sprintf("yes, with a table of only %d buckets: set conn_tab_bits of ip_vs to 20", buckets), nil
	}
	return "yes", err
}
