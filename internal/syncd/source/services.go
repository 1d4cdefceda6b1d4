package source

import (
	"fmt"
	"math/bits"
	"net/netip"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/tablesize"
	"saru/ipvs"
	"saru/syncproto/peer"
)

// A Target is a real server of a virtual service.
type Target struct {
	Virtual  netip.AddrPort // invalid with FWMark
	FWMark   uint32
	Protocol uint8
	Dest     netip.AddrPort
}

// ItemName returns the name of t among Services.Items.
func (t Target) ItemName() string { return t.serviceName() + " to " + t.Dest.String() }

func (t Target) serviceName() string {
	if t.FWMark != 0 {
		return fmt.Sprintf("fwmark %d", t.FWMark)
	}
	return t.Virtual.String() + "/" + strings.ToLower(ProtocolName(t.Protocol))
}

// Services is the IPVS configuration.
type Services struct {
	Targets     map[Target]struct{}
	Entries     map[Target]Entries // Real servers without entries are left out.
	Connections int                // active and inactive, at all real servers
	Buckets     int                // of the kernel's connection table; 0: not known
	MaxBuckets  int                // the most that this table can have; 0: not known
	Flushes     bool               // deleting a real server removes its entries (expire_nodest_conn)
	Drops       bool               // the kernel drops entries at random, to survive a flood (drop_entry)
	Items       []peer.ServiceItem
	// Persistent has the persistent services, by the key of their templates without a client.
	Persistent map[conntable.Key]Persistence

	ports *portIndex
}

// Entries counts the connections and templates of a real server, and the active ones among them.
type Entries struct{ All, Active int }

// A lister reads the IPVS configuration.
type lister struct {
	client *ipvs.Client
}

func (k lister) Services() (Services, error) {
	out := Services{Targets: map[Target]struct{}{}, Entries: map[Target]Entries{}, ports: new(portIndex)}
	err := k.each(func(s *ipvs.Service, dests []ipvs.Dest) {
		out.ports.add(s, dests)
		out.addPersistence(s)
		out.Items = appendItems(out.Items, s, dests)
		for i := range dests {
			out.Targets[target(s, &dests[i])] = struct{}{}
			out.Connections += int(dests[i].Active + dests[i].Inactive)
			if n := int(dests[i].Active + dests[i].Inactive + dests[i].Persisted); n > 0 {
				out.Entries[target(s, &dests[i])] = Entries{n, int(dests[i].Active)}
			}
		}
	})
	if err != nil {
		return out, err
	}
	// An unreadable setting counts as the one that keeps more connections. drop_entry is 2
	// while the defence is at work, and 3 if it always is (ip_vs_ctl.c, update_defense_level).
	drops := readSysctl("drop_entry")
	out.Flushes, out.Drops = readSysctl("expire_nodest_conn") != "0", drops == "2" || drops == "3"
	info, err := k.client.Info()
	out.Buckets, out.MaxBuckets = int(info.TableSize), tablesize.Max(info)
	return out, err
}

// readSysctl returns a setting below net.ipv4.vs, or "" if it cannot be read.
func readSysctl(name string) string {
	text, _ := os.ReadFile("/proc/sys/net/ipv4/vs/" + name)
	return strings.TrimSpace(string(text))
}

func (k lister) each(fn func(*ipvs.Service, []ipvs.Dest)) error {
	services, err := k.client.Services()
	if err != nil {
		return err
	}
	for i := range services {
		dests, err := k.client.Dests(services[i])
		if err != nil {
			return fmt.Errorf("service %v: %w", services[i].Addr, err)
		}
		fn(&services[i], dests)
	}
	return nil
}

func target(s *ipvs.Service, d *ipvs.Dest) Target {
	if s.FWMark != 0 {
		return Target{FWMark: s.FWMark, Dest: d.Addr}
	}
	return Target{Virtual: s.Addr, Protocol: s.Protocol, Dest: d.Addr}
}

// appendItems appends the names and settings of a service and its real servers, in
// ipvsadm's terms. Directors need equal items to send a client to the same real
// server, and to take over each other's connections.
func appendItems(items []peer.ServiceItem, s *ipvs.Service, dests []ipvs.Dest) []peer.ServiceItem {
	name := target(s, &ipvs.Dest{}).serviceName()
	items = append(items, peer.ServiceItem{Name: name, Value: serviceValue(s)})
	for i := range dests {
		d := &dests[i]
		value := fmt.Sprintf("weight %d, %s", d.Weight, ForwardName(d.Forward))
		if d.Upper != 0 || d.Lower != 0 {
			value += fmt.Sprintf(", thresholds %d and %d", d.Upper, d.Lower)
		}
		items = append(items, peer.ServiceItem{Name: target(s, d).ItemName(), Value: value})
	}
	return items
}

func serviceValue(s *ipvs.Service) string {
	value := s.Scheduler
	if s.Flags&ipvs.ServicePersistent != 0 {
		value += fmt.Sprintf(", persistent %d s", s.Timeout)
		if n, all := maskBits(s); n != all && n != 0 {
			value += fmt.Sprintf(" by /%d", n)
		}
		if s.PEName != "" {
			value += " by " + s.PEName
		}
	}
	if s.Flags&ipvs.ServiceOnePacket != 0 {
		value += ", one packet"
	}
	// Flags 1 to 3 of the scheduler (IP_VS_SVC_F_SCHED1 to 3).
	if f := s.Flags >> 3 & 7; f != 0 {
		value += fmt.Sprintf(", scheduler flags %d", f)
	}
	return value
}

// maskBits returns the length of the persistence prefix, and of a whole address.
// The kernel stores a mask for IPv4, and a length for IPv6.
func maskBits(s *ipvs.Service) (n, all int) {
	if s.Family == unix.AF_INET6 {
		return int(s.Netmask), 128
	}
	return bits.OnesCount32(s.Netmask), 32
}
