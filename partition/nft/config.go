package nft

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/google/nftables/expr"

	"saru/partition"
)

// A Config describes the share that a Filter enforces.
type Config struct {
	Name      string           // of the table
	Interface string           // the LAN interface of the virtual addresses
	MAC       net.HardwareAddr // the shared MAC: unicast, no interface's own
	Plan      partition.Plan   // how flows are divided; all directors have the same
	Lease     time.Duration    // L: the longest acceptance after Arm; MinLease or more
	ShareID   int              // 1 to 255; of several shares in one network namespace each has its own

	// ShortLeases are the lengths for ArmShort: at most 8, each MinLease to Lease.
	ShortLeases []time.Duration

	// Fragments is how many fragments a second are let in at most, to be judged
	// when their datagram is whole; 0: DefaultFragments. All directors get all,
	// so this bounds what one sender of fragments can cost all of them.
	Fragments int

	// Own says that MAC is the interface's own: the directors hand each other
	// what they get (package forward). Something else must take such frames
	// for another host's; where that fails, the rules still judge them.
	Own bool

	// Flooded, with Own, is a shared MAC besides. Frames to both are judged alike, so
	// the LAN may use either. It needs rules, not Queues.
	Flooded net.HardwareAddr

	// Relabeled says that a program addresses all frames for a virtual address to MAC
	// (forward.Relabeler). Frames that keep the interface's own MAC are dropped.
	Relabeled bool

	// Queues, if set, judge instead of rules. Apply and Settle have no effect
	// on what they do.
	Queues *Queues

	// Inside is the real servers' side, under LVS-NAT; the plan's Inside says
	// how it is divided. Nil: what real servers send does not pass here.
	Inside *Inside

	// Backstop says that IPVS takes the packets. SCTP that it does not know is then
	// dropped, in the buckets given to Settle. Without IPVS (target "local") that
	// would drop all SCTP. TCP needs no backstop: this host's resets are dropped.
	Backstop bool

	// ResetDelay holds back the host's resets of each unknown TCP connection for this long
	// after the first, in all buckets. IPVS may have lost the connection a moment ago, and
	// there is then time to restore it or to call Settle. The client gets its reset when it
	// sends again after the delay. It is 0 for no delay, or 10 ms to 1 min with Backstop.
	ResetDelay time.Duration

	companion bool // set by OpenCompanion
}

// MinLease is the shortest lease: the kernel's timers run in jiffies of up to
// 10 ms, and an armed heartbeat must outlive its round trip.
const MinLease = 30 * time.Millisecond

// DefaultFragments is a gigabit a second of the largest fragments on Ethernet.
const DefaultFragments = 80_000

func (c *Config) fragments() int { return cmp.Or(c.Fragments, DefaultFragments) }

// armedFor returns a, how long an armed n can be confirmed.
func (c *Config) armedFor() time.Duration { return (c.Lease / 3).Truncate(time.Millisecond) }

// leaseFor returns l, how long a confirmed lease lives: a + l = Lease.
func (c *Config) leaseFor() time.Duration {
	return c.Lease.Truncate(time.Millisecond) - c.armedFor()
}

// foreignMAC matches frames to none of the shared MACs.
func (c *Config) foreignMAC() phrase {
	var p phrase
	for _, mac := range c.sharedMACs() {
		p = rule(p, toMAC(mac, expr.CmpOpNeq))
	}
	return p
}

// sharedMACs are what frames for us are sent to.
func (c *Config) sharedMACs() []net.HardwareAddr {
	all := []net.HardwareAddr{c.MAC}
	if c.Inside != nil {
		all = append(all, c.Inside.MAC)
	}
	if c.Flooded != nil {
		all = append(all, c.Flooded)
	}
	return all
}

// check returns the plan made ready, or what is wrong with the configuration.
func (c *Config) check() (*partition.Divider, error) {
	switch {
	case c.Name == "" || len(c.Name) > 32:
		return nil, fmt.Errorf("nft: table name %q: use 1 to 32 characters", c.Name)
	case len(c.MAC) != 6 || c.MAC[0]&1 != 0 || bytes.Equal(c.MAC, make([]byte, 6)):
		return nil, fmt.Errorf("nft: shared MAC %q: use a unicast Ethernet address such as 02:00:5e:00:01:c9", c.MAC)
	case c.Lease < MinLease || c.Lease > time.Hour:
		return nil, fmt.Errorf("nft: lease %v: use %v to 1h", c.Lease, MinLease)
	case len(c.ShortLeases) > maxShortLeases || slices.ContainsFunc(c.ShortLeases, func(l time.Duration) bool { return l < MinLease || l > c.Lease }):
		return nil, fmt.Errorf("nft: short leases %v: use at most %d, of %v to %v", c.ShortLeases, maxShortLeases, MinLease, c.Lease)
	case c.Fragments < 0:
		return nil, fmt.Errorf("nft: %d fragments a second: use 1 or more, or 0 for %d", c.Fragments, DefaultFragments)
	case c.ResetDelay != 0 && (!c.Backstop || c.ResetDelay < 10*time.Millisecond || c.ResetDelay > time.Minute):
		return nil, fmt.Errorf("nft: reset delay %v: use 0, or 10ms to 1m with Backstop", c.ResetDelay)
	case c.ShareID < 1 || c.ShareID > 255:
		return nil, fmt.Errorf("nft: share id %d: use 1 to 255", c.ShareID)
	}
	if err := c.Queues.check(); err != nil {
		return nil, err
	}
	d, err := partition.NewDivider(c.Plan)
	if err != nil {
		return nil, fmt.Errorf("nft: %w", err)
	}
	ifi, err := net.InterfaceByName(c.Interface)
	if err != nil {
		return nil, fmt.Errorf("nft: interface %q: %w", c.Interface, err)
	}
	if own := bytes.Equal(ifi.HardwareAddr, c.MAC); c.Own && !own {
		return nil, fmt.Errorf("nft: %v is not the own MAC of %s, which is %v", c.MAC, c.Interface, ifi.HardwareAddr)
	} else if own && !c.Own {
		return nil, fmt.Errorf("nft: shared MAC %v is the own one of %s: it must belong to no interface", c.MAC, c.Interface)
	}
	if err := c.Inside.check(c, d); err != nil {
		return nil, err
	}
	return d, nil
}
