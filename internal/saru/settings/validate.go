package settings

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"saru/internal/config"
	"saru/internal/daemon/metrics"
	"saru/internal/deal"
	"saru/internal/netif"
	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// validateOneShare validates f.Share and the common sections. It ignores f.additionalShares.
// findInterfaces explains earlier.
func (f *File) validateOneShare(earlier netif.Addrs) (*Share, error) {
	named, search, err := f.findInterfaces(earlier)
	if err != nil {
		return nil, err
	}
	s, err := named.validateNamedShare(search)
	if err != nil {
		return nil, err
	}
	for _, err := range search.errs {
		// The next validation must search again, and not take the placeholders for names.
		s.File = *f
		if err := s.RecordIfMissingPrerequisite(err); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// validateNamedShare is validateOneShare for the results of findInterfaces.
func (f *File) validateNamedShare(search interfaceSearch) (*Share, error) {
	s := &Share{
		File: *f, search: search,
		ClusterName: f.Cluster.Name, Weight: f.Cluster.Weight, ID: f.Share.ID, BucketCount: f.Share.BucketCount,
		MaxWaitForSyncd: f.Timing.MaxWaitForSyncd.Std(), TCPResetDelay: f.Timing.TCPResetDelay.Std(),
		ControlSocket: f.Control.Socket, MetricsAddr: f.Control.MetricsAddr, SyncdSocket: f.Control.SyncdSocket,
	}
	for _, check := range []func(*Share) error{
		f.validateBackend, f.validateMode, f.validateCluster, f.validateQuorum, f.validateShare, f.validateFastPath,
		f.validateRealServerSide, f.validateFullNAT, f.validateLease, f.validateTiming, f.validateControl, f.validateNotify, f.loadKeys,
	} {
		if err := check(s); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (f *File) validateCluster(s *Share) (err error) {
	if err = config.CheckName("cluster.name", s.ClusterName, membership.MaxName); err != nil {
		return err
	}
	s.NodeName = f.Cluster.NodeName
	if s.NodeName == "" && f.isOffline {
		s.NodeName = "host"
	}
	if s.NodeName == "" {
		if s.NodeName, err = os.Hostname(); err != nil {
			return fmt.Errorf("host name: %w", err)
		}
	}
	if err = config.CheckName("cluster.node", s.NodeName, membership.MaxName); err != nil {
		return err
	}
	if s.Weight < 1 || s.Weight > partition.MaxWeight {
		return config.Invalidf("cluster.weight = %d: use 1 to %d", s.Weight, partition.MaxWeight)
	}
	bind := f.Cluster.BindAddr
	switch bind {
	case BindAuto:
		if bind, err = f.ownJoinEntry(s); err != nil {
			return err
		}
	case "":
		if len(f.Cluster.JoinAddrs) > 0 {
			return config.Invalidf("cluster.bind is not set: give the address that the others reach this node at, as in \"10.9.0.2:%d\", or %q for its entry in cluster.join", DefaultPort, BindAuto)
		}
		bind = "127.0.0.1"
	}
	if s.BindAddr, err = parseEndpoint("cluster.bind", bind); err != nil {
		return err
	}
	if a := s.BindAddr.Addr(); a.IsUnspecified() || a.IsMulticast() {
		return config.Invalidf("cluster.bind = %q: give the one address that the others reach this node at", bind)
	}
	s.NodeName = f.nodeName(s)
	if err := s.RecordIfMissingPrerequisite(f.checkLocalAddress("cluster.bind", s.BindAddr.Addr())); err != nil {
		return err
	}
	for _, j := range f.Cluster.JoinAddrs {
		at, err := parseEndpoint("cluster.join", j)
		if err != nil {
			return err
		}
		s.JoinAddrs = append(s.JoinAddrs, at)
	}
	if len(s.JoinAddrs) > membership.MaxNodes {
		return config.Invalidf("cluster.join names %d nodes; a cluster has at most %d", len(s.JoinAddrs), membership.MaxNodes)
	}
	for _, p := range f.Cluster.PingNodes {
		a, err := netip.ParseAddr(p)
		if err != nil || !a.Is4() {
			return config.Invalidf("cluster.ping = %q: not an IPv4 address such as \"10.9.0.254\"", p)
		}
		s.PingNodes = append(s.PingNodes, a)
	}
	return nil
}

// validateQuorum validates the policy, the voters and this node's role.
func (f *File) validateQuorum(s *Share) error {
	switch f.Cluster.Role {
	case "director":
	case "witness":
		s.IsWitness = true
	default:
		return config.Invalidf("cluster.role = %q: no such value; use \"director\" or \"witness\"", f.Cluster.Role)
	}
	switch f.Cluster.Quorum {
	case "lan":
		switch {
		case len(f.Cluster.Voters) > 0:
			return config.Invalidf("cluster.voters = %q: quorum \"lan\" has no voters; use \"majority\" or remove the key", f.Cluster.Voters)
		case s.IsWitness:
			return config.Invalidf("cluster.role = \"witness\": quorum \"lan\" has no voters, so a witness changes nothing; use \"majority\" on all nodes")
		}
		return nil
	case "majority":
	default:
		return config.Invalidf("cluster.quorum = %q: no such value; use \"lan\" or \"majority\"", f.Cluster.Quorum)
	}
	switch n := len(f.Cluster.Voters); {
	case n == 0:
		return config.Invalidf("cluster.voters is not set: with quorum \"majority\" list all voting directors and witnesses; use the same list on every node, with an odd number of names if possible")
	case n > membership.MaxNodes:
		return config.Invalidf("cluster.voters names %d nodes; at most %d vote", n, membership.MaxNodes)
	}
	for i, v := range f.Cluster.Voters {
		if err := config.CheckName("cluster.voters", v, membership.MaxName); err != nil {
			return err
		}
		if slices.Contains(f.Cluster.Voters[:i], v) {
			return config.Invalidf("cluster.voters names %q twice; remove one", v)
		}
		s.Voters = append(s.Voters, membership.ID(v))
	}
	isNameKnown := !f.isOffline || f.Cluster.NodeName != ""
	if s.IsWitness && isNameKnown && !slices.Contains(f.Cluster.Voters, s.NodeName) {
		return config.Invalidf("cluster.voters = %q: this witness, %q, is not among them; a witness that does not vote is of no use", f.Cluster.Voters, s.NodeName)
	}
	return nil
}

// parseEndpoint parses an IPv4 address with or without a port.
func parseEndpoint(key, text string) (netip.AddrPort, error) {
	at, err := netip.ParseAddrPort(text)
	if err != nil {
		a, aerr := netip.ParseAddr(text)
		if aerr != nil {
			return at, config.Invalidf("%s = %q: not an address such as \"10.9.0.2\" or \"10.9.0.2:%d\"", key, text, DefaultPort)
		}
		at = netip.AddrPortFrom(a, DefaultPort)
	}
	if !at.Addr().Is4() || at.Port() == 0 || at.Port() == 65535 {
		return at, config.Invalidf("%s = %q: use an IPv4 address and a port from 1 to 65534", key, text)
	}
	return at, nil
}

func (f *File) validateShare(s *Share) (err error) {
	if s.ID < 1 || s.ID > 255 {
		return config.Invalidf("share.id = %d: use 1 to 255", s.ID)
	}
	if s.HashedField, err = partition.ParseSense(f.Share.HashedField); err != nil {
		return config.Invalidf("share.sense = %q: %v", f.Share.HashedField, err)
	}
	if s.BucketMethod, err = partition.ParseMethod(f.Share.BucketMethod); err != nil {
		return config.Invalidf("share.method = %q: %v", f.Share.BucketMethod, err)
	}
	if s.Gather, err = parseGather(f.Share.Gather); err != nil {
		return err
	}
	// In mode single one director has all buckets, so the hashed field does not matter for
	// packets. The client's address is used, because syncd can then compute the bucket of a
	// persistence template, too.
	if s.Mode.HasSingleOwner() {
		s.HashedField, s.BucketMethod = partition.SrcAddr, partition.ByHash
	}
	if s.Mode.DealsAddresses() {
		s.BucketCount = deal.Buckets
	}
	if !partition.ValidBuckets(s.BucketCount) || s.BucketCount < 2 || s.BucketCount > membership.MaxBuckets {
		return config.Invalidf("share.buckets = %d: use a power of two from 2 to %d", s.BucketCount, membership.MaxBuckets)
	}
	if s.IsWitness {
		if len(f.Share.Addresses) > 0 {
			return config.Invalidf("share.addresses = %q: a witness has no share; remove the key", f.Share.Addresses)
		}
		return nil
	}
	switch f.Share.TrafficTarget {
	case "ipvs", "local":
		s.UsesIPVS = f.Share.TrafficTarget == "ipvs"
	default:
		return config.Invalidf("share.target = %q: no such value; use \"ipvs\" or \"local\"", f.Share.TrafficTarget)
	}
	s.MaxFragmentsPerSecond = f.Share.MaxFragmentsPerSecond
	if s.MaxFragmentsPerSecond < 1 || s.MaxFragmentsPerSecond > maxFragments {
		return config.Invalidf("share.fragments = %d: use 1 to %d a second", s.MaxFragmentsPerSecond, maxFragments)
	}
	if err := f.validateProbe(s); err != nil {
		return err
	}
	if err := f.validateAddresses(s); err != nil {
		return err
	}
	if err := f.validateNextHops(s); err != nil {
		return err
	}
	if err := f.validateServices(s); err != nil {
		return err
	}
	if err := s.checkNoDirectorAddress(); err != nil {
		return err
	}
	if s.OnlyElects() {
		return f.validateElectingShare(s)
	}
	if !s.HasShare() {
		return nil
	}
	if s.Mode.IsRouted() {
		return nil
	}
	s.Interface = f.Share.Interface
	if s.Interface == "" {
		return config.Invalidf("share.interface is not set: name the interface of the clients' LAN, such as \"eth0\", or use %q", InterfaceAuto)
	}
	ifi, err := s.validateInterface("share.interface", s.Interface)
	if err != nil {
		return err
	}
	if err := f.validateMACs(s, ifi); err != nil {
		return err
	}
	if err := f.checkNextHopsAreOnLAN(s); err != nil {
		return err
	}
	if err := s.validateFurtherInterfaces(); err != nil {
		return err
	}
	_, err = partition.NewDivider(s.Plan())
	if err != nil {
		return config.Invalidf("share: %v", err)
	}
	return nil
}

func (f *File) validateControl(s *Share) error {
	for _, at := range []struct{ key, path string }{{"control.socket", s.ControlSocket}, {"control.syncd", s.SyncdSocket}, {"control.checkd", f.Control.CheckdSocket}} {
		if err := config.CheckSocketPath(at.key, at.path); err != nil {
			return err
		}
	}
	for _, name := range f.Control.ExpectedDaemons {
		if name != "syncd" && name != "checkd" {
			return config.Invalidf(`control.expect: %q: use "syncd" or "checkd"`, name)
		}
	}
	var err error
	if s.UnmatchedAddrs, err = parseUnmatched(f.Control.UnmatchedAddrs); err != nil {
		return err
	}
	s.MetricsAddr = metrics.ResolveAuto(s.MetricsAddr, s.BindAddr.Addr(), DefaultFile().Control.MetricsAddr)
	at, err := netip.ParseAddrPort(s.MetricsAddr)
	if err == nil && s.IsVIP(at.Addr()) {
		return config.Invalidf("control.metrics = %q: is a virtual IP, which clients reach on any director; use this node's own", s.MetricsAddr)
	}
	if err == nil && s.HasRoutes() && !s.ElectsOwner() && !at.Addr().IsLoopback() {
		s.FitPort = at.Port()
	}
	return metrics.CheckAddress(s.MetricsAddr, DefaultFile().Control.MetricsAddr)
}

func (f *File) loadKeys(s *Share) (err error) {
	if f.Cluster.KeyFile != "" && f.isOffline {
		return seal.CheckKeyPath(f.Cluster.KeyFile)
	}
	var keys *seal.Keyring
	if f.Cluster.KeyFile != "" {
		keys, err = seal.LoadKeyring(f.Cluster.KeyFile)
	} else if len(s.JoinAddrs) > 0 || s.HasShare() {
		return config.Invalidf("cluster.key_file is not set: make one with 'saru keygen' and name it here; use the same key on every node")
	} else {
		keys, err = seal.ParseKeyring([]byte(seal.NewKey()))
	}
	if err == nil {
		s.UseKeys(keys)
	}
	return err
}

// UseKeys sets Keys, and the HashSeed that derives from them. That seed is secret, so that
// clients cannot pick their director.
func (s *Share) UseKeys(keys *seal.Keyring) {
	s.Keys, s.HashSeed = keys, binary.BigEndian.Uint32(keys.DeriveSeed("hash seed", 4))
}

// BindAuto as cluster.bind selects this machine's entry of cluster.join, so that all
// directors can have the same file.
const BindAuto = "auto"

// ownJoinEntry returns the first entry of cluster.join that is an address of this machine. If
// there is none yet, the share must wait, and the loopback address is a placeholder.
func (f *File) ownJoinEntry(s *Share) (string, error) {
	if len(f.Cluster.JoinAddrs) == 0 {
		return "", config.Invalidf("cluster.bind = %q: list all directors in cluster.join, this one too", BindAuto)
	}
	for _, entry := range f.Cluster.JoinAddrs {
		at, err := parseEndpoint("cluster.join", entry)
		if err == nil {
			err = f.checkLocalAddress("cluster.join", at.Addr())
		}
		if !config.IsNotReady(err) {
			return entry, err
		}
	}
	return "127.0.0.1", s.RecordIfMissingPrerequisite(config.NotReadyf("cluster.bind = %q: this machine has no address of cluster.join = %q; list all directors there", BindAuto, f.Cluster.JoinAddrs))
}

// nodeName returns this node's name. s.BindAddr must be set, and s.NodeName must hold
// cluster.node or the host name. The bare host name is enough for a cluster of one. It is also
// kept if cluster.voters lists it, since the others count this node's vote by that name.
func (f *File) nodeName(s *Share) string {
	if c := &f.Cluster; c.NodeName != "" || c.BindAddr == "" || slices.Contains(c.Voters, s.NodeName) {
		return s.NodeName
	}
	return config.DefaultNodeName(s.NodeName, s.BindAddr.Addr())
}
