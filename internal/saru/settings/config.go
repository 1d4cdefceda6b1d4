package settings

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"saru/internal/config"
	"saru/internal/netif"
)

const (
	// MaxShares is how many shares a cluster can have.
	MaxShares = 16
	// portsPerShare is the distance between the ports of two consecutive shares: each has one
	// for gossip and one for heartbeats. The metrics ports are as far apart, which keeps the
	// second share's off syncd's metrics port.
	portsPerShare = 2
)

// A Config is the validated configuration of a saru process.
//
// The shares have only their process in common. Each has its own heartbeats, gossip, ports,
// master, table, lease and control socket, so a fault in one never opens another's bucket.
// The first share uses the configured ports and socket, and the others' are derived from those.
type Config struct {
	// Path names the file, if the configuration was read from one.
	Path string
	// Text is the content of that file.
	Text []byte
	// File is the whole configuration as it was read.
	File File
	// ControlSocket is control.socket. It belongs to the first share, and answers for all.
	ControlSocket string
	// Debug is control.debug, which makes the process log more.
	Debug bool
	// Shares has at least one entry, and is ordered by id.
	Shares []*Share
	// Trackers holds the sections [[track]], in the order of the file.
	Trackers []Tracker

	// ownAddressErr says why this director's own sections are not selected yet, or is nil.
	ownAddressErr error
}

// ReadAndRequirePrerequisites is like Read, but also fails if an interface or address of any
// share is missing.
func ReadAndRequirePrerequisites(path string) (*Config, error) {
	c, err := Read(path)
	if err != nil {
		return nil, err
	}
	for _, s := range c.Shares {
		if len(s.MissingPrerequisites) > 0 {
			return nil, errors.Join(s.MissingPrerequisites...)
		}
	}
	return c, nil
}

// Read reads and validates the configuration at path. Without a file at DefaultPath it
// returns the defaults. A missing interface or address is no error: the share waits for it.
func Read(path string) (*Config, error) { return Reread(path, nil) }

// Reread is Read for a reload of these shares. An interface that was found by its address is still
// found while it lacks that address, as between two leases of DHCP.
func Reread(path string, shares []*Share) (*Config, error) {
	var earlier netif.Addrs
	for _, s := range shares {
		earlier = append(earlier, s.search.ownAddrs...)
	}
	f, text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	c, err := f.validate(earlier)
	if err != nil {
		return nil, err
	}
	if len(shares) > 0 && c.AwaitsOwnAddress() {
		// The reload would take this director's own scripts and trackers away.
		return nil, c.ownAddressErr
	}
	c.Path = path
	c.Text = text
	return c, nil
}

// Validate validates f against the machine as it is now. It reads the interfaces and the key
// file, and changes nothing.
func (f *File) Validate() (*Config, error) { return f.validate(nil) }

func (f *File) validate(earlier netif.Addrs) (*Config, error) {
	own, ownAddressErr := f.selectOwnSections()
	if own == nil {
		return nil, ownAddressErr
	}
	c, err := own.validateOwnSections(earlier)
	if err != nil || ownAddressErr == nil {
		return c, err
	}
	c.ownAddressErr = ownAddressErr
	for _, s := range c.Shares {
		// Whatever else seems to be missing may be another director's.
		s.MissingPrerequisites = []error{ownAddressErr}
	}
	return c, nil
}

func (f *File) validateOwnSections(earlier netif.Addrs) (*Config, error) {
	first, err := f.validateOneShare(earlier)
	if err != nil {
		return nil, err
	}
	c := &Config{File: *f, ControlSocket: first.ControlSocket, Debug: f.Control.Debug, Shares: []*Share{first}}
	if len(f.additionalShares) >= MaxShares {
		return nil, config.Invalidf("%d shares: use at most %d", len(f.additionalShares)+1, MaxShares)
	}
	for _, section := range f.additionalShares {
		if err := c.addShare(section, earlier); err != nil {
			return nil, err
		}
	}
	if err := c.validateTrackers(); err != nil {
		return nil, err
	}
	if err := c.checkCommonRepeat(); err != nil {
		return nil, err
	}
	if len(c.Shares) > 1 {
		for _, s := range c.Shares {
			for _, other := range c.Shares {
				s.AllShareIDs = append(s.AllShareIDs, other.ID)
			}
		}
	}
	return c, nil
}

// addShare validates a share after the first, and refuses a conflict with the earlier ones.
func (c *Config) addShare(section ShareSection, earlierAddrs netif.Addrs) error {
	f := c.File
	f.Share, f.additionalShares = section, nil
	s, err := f.validateOneShare(earlierAddrs)
	if err != nil {
		return fmt.Errorf("share %d: %w", section.ID, err)
	}
	s.indexInConfig = len(c.Shares)
	s.Keys = c.Shares[0].Keys
	s.HashSeed = c.Shares[0].HashSeed
	if err := s.assignOwnPortsAndSocket(); err != nil {
		return err
	}
	for _, earlier := range c.Shares {
		if err := checkNoShareConflict(earlier, s); err != nil {
			return err
		}
	}
	c.Shares = append(c.Shares, s)
	return nil
}

// Share returns the share with the given id, or nil.
func (c *Config) Share(id int) *Share {
	for _, s := range c.Shares {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// ShareAtSamePosition returns the share of c that has old's id, at old's position among the shares
// of the process. c must have such a share.
//
// The position determines a share's ports, control socket and table. It differs in c if a
// reload has added or removed shares, which only a restart of saru can apply.
func (c *Config) ShareAtSamePosition(old *Share) (*Share, error) {
	s := c.Share(old.ID)
	if slices.Equal(s.AllShareIDs, old.AllShareIDs) {
		return s, nil
	}
	trackers := s.Trackers
	s, err := s.File.validateOneShare(nil)
	if err != nil {
		return nil, err
	}
	s.indexInConfig = old.indexInConfig
	s.AllShareIDs = old.AllShareIDs
	s.Trackers = trackers
	if s.indexInConfig > 0 {
		if err := s.assignOwnPortsAndSocket(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// GossipKeyLifetimeDays estimates after how many days a cluster of that size has used up its key.
// The gossip of all nodes and shares is sealed with one AES-GCM key and pseudorandom nonces,
// which is safe for 2^32 messages (crypto/cipher, NewGCMWithRandomNonce).
func (c *Config) GossipKeyLifetimeDays(nodes int) int {
	const pingAndAck = 2
	perDay := float64(pingAndAck*nodes*len(c.Shares)) * 24 / c.Shares[0].GossipInterval().Hours()
	return int((1 << 32) / perDay)
}

// assignOwnPortsAndSocket gives a share after the first its own ports and control socket.
func (s *Share) assignOwnPortsAndSocket() error {
	by := s.indexInConfig * portsPerShare
	move := func(key string, at netip.AddrPort) (netip.AddrPort, error) {
		if int(at.Port())+by > 65534 {
			return at, config.Invalidf("%s = %q: share %d takes the ports from %d on; use a lower one", key, at, s.ID, int(at.Port())+by)
		}
		return netip.AddrPortFrom(at.Addr(), at.Port()+uint16(by)), nil
	}
	var err error
	if s.BindAddr, err = move("cluster.bind", s.BindAddr); err != nil {
		return err
	}
	for i := range s.JoinAddrs {
		if s.JoinAddrs[i], err = move("cluster.join", s.JoinAddrs[i]); err != nil {
			return err
		}
	}
	if at, perr := netip.ParseAddrPort(s.MetricsAddr); perr == nil {
		if at, err = move("control.metrics", at); err != nil {
			return err
		}
		s.MetricsAddr = at.String()
	}
	s.ControlSocket = fmt.Sprintf("%s.%d", s.ControlSocket, s.ID)
	return nil
}

// checkNoShareConflict refuses two shares with the same id or MAC, or with overlapping addresses.
func checkNoShareConflict(a, b *Share) error {
	if a.ID == b.ID {
		return config.Invalidf("share.id = %d names two shares; give each its own", a.ID)
	}
	for _, v := range a.VIPs {
		for _, w := range b.VIPs {
			if v.Overlaps(w) {
				return config.Invalidf("share.addresses: %s of share %d and %s of share %d overlap", VIPText(v), a.ID, VIPText(w), b.ID)
			}
		}
	}
	for _, pair := range [][2]*Share{{a, b}, {b, a}} {
		for _, hop := range pair[0].NextHops {
			if slices.ContainsFunc(pair[1].ListLANAddresses(), hop.Overlaps) {
				return config.Invalidf("share.next_hops: %v of share %d is an address of share %d too; give each share its own", hop.Addr(), pair[0].ID, pair[1].ID)
			}
		}
	}
	// Shares on one interface may all use that interface's own MAC.
	if len(a.MAC) > 0 && !(a.Mode.UsesOwnMAC() && b.Mode.UsesOwnMAC()) && bytes.Equal(a.MAC, b.MAC) {
		return config.Invalidf("share.mac = %q is used by shares %d and %d; give each its own", a.MAC, a.ID, b.ID)
	}
	return checkNoRealServerSideConflict(a, b)
}

// checkNoRealServerSideConflict refuses two shares whose [share.inside] sections overlap with
// each other or with the other's virtual addresses. A real server's reply must be attributable
// to one share by its source and gateway.
func checkNoRealServerSideConflict(a, b *Share) error {
	for _, pair := range [][2]*Share{{a, b}, {b, a}} {
		in, other := pair[0].RealServerSide, pair[1]
		if in == nil {
			continue
		}
		if bytes.Equal(in.SharedMAC, other.MAC) {
			return config.Invalidf("share.inside.mac = %q of share %d is share.mac of share %d; give each its own", in.SharedMAC, pair[0].ID, other.ID)
		}
		for _, n := range in.Networks {
			for _, v := range other.VIPs {
				if n.Overlaps(v) {
					return config.Invalidf("share.inside.networks = %q of share %d: the virtual IP %s of share %d is in it", n, pair[0].ID, VIPText(v), other.ID)
				}
			}
		}
	}
	if a.RealServerSide == nil || b.RealServerSide == nil {
		return nil
	}
	if a.RealServerSide.GatewayAddr == b.RealServerSide.GatewayAddr || bytes.Equal(a.RealServerSide.SharedMAC, b.RealServerSide.SharedMAC) {
		return config.Invalidf("share.inside: shares %d and %d have one gateway, %v at %v and %v at %v; give each its own address and MAC",
			a.ID, b.ID, a.RealServerSide.GatewayAddr, a.RealServerSide.SharedMAC, b.RealServerSide.GatewayAddr, b.RealServerSide.SharedMAC)
	}
	for _, n := range a.RealServerSide.Networks {
		for _, m := range b.RealServerSide.Networks {
			if n.Overlaps(m) {
				return config.Invalidf("share.inside.networks: %v of share %d and %v of share %d overlap; a real server's network belongs to one share", n, a.ID, m, b.ID)
			}
		}
	}
	return nil
}
