package meter

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
	"saru/internal/kernel/sockfilter"
)

const (
	// busyPacketRate is the rate a second from which a Meter tries to get out of the packets' way.
	busyPacketRate = 2000
	// glanceTime is for how long it then compares its count with that of IPVS.
	glanceTime = 50 * time.Millisecond
	// minRoundTime is the least time between two glances. A reading is due each second.
	minRoundTime = 500 * time.Millisecond
	// maxMismatch is the part by which the two counts may differ. They are not read at the same instant.
	maxMismatch = 0.05
	// maxMeteredAddresses exceeds what a share may have. Linux 5.10 charges all of them as locked memory.
	maxMeteredAddresses = 4096
)

// A Meter counts the packets that other hosts send to a share's addresses, with a filter on a packet
// socket for each version of IP. It is safe for concurrent use.
//
// Even a filter costs each packet some time, while IPVS counts its packets anyway. But IPVS has only
// one count without a lag, for all shares and including probes. So a busy Meter glances at both counts
// once a second. If they agree, it takes its sockets away until the next glance, and relies on IPVS.
type Meter struct {
	readIPVSPackets func() (n uint64, ok bool)

	mu sync.Mutex
	// sockets is nil after Close.
	sockets           []int
	addresses, groups *ebpf.Map
	vips              []netip.Prefix
	counts            Counts
	mayPause          bool
	// round is the reading at which the last round began. Its count of IPVS is set only in a glance.
	round meterReading
	// pause is the reading at which the sockets were taken away, or nil while they listen.
	pause *meterReading
}

// groupCounts is what the filters count on one processor.
type groupCounts [ClientGroups]uint64

type meterReading struct {
	at                           time.Time
	bySockets, byIPVS, ungrouped uint64
}

// OpenMeter starts to count, in the calling thread's network namespace. The first arguments are those
// of OpenCounter, whose table it removes. readIPVSPackets returns IPVS's count of incoming packets.
func OpenMeter(tableName string, vips []netip.Prefix, fitPort uint16, readIPVSPackets func() (n uint64, ok bool)) (*Meter, error) {
	m := &Meter{readIPVSPackets: readIPVSPackets, round: meterReading{at: time.Now()}}
	err := rawsys.RunWithoutRealTime(func() error { return m.open(fitPort) })
	if err == nil {
		err = m.setVIPsLocked(vips)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("load the socket filter that counts packets: %w", err), m.Close())
	}
	// The table does no harm if it stays, and a kernel without nftables has none.
	_ = nftable.New(nftables.TableFamilyINet, tableName+counterTableSuffix).Remove(new(nftables.Conn))
	return m, nil
}

func (m *Meter) open(fitPort uint16) (err error) {
	m.groups, err = ebpf.NewMap(&ebpf.MapSpec{Name: "saru_clients", Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: 8 * ClientGroups, MaxEntries: 1})
	if err != nil {
		return err
	}
	m.addresses, err = ebpf.NewMap(&ebpf.MapSpec{
		Name: "saru_metered", Type: ebpf.LPMTrie, KeySize: sockfilter.AddressKeySize, ValueSize: 1, MaxEntries: maxMeteredAddresses, Flags: unix.BPF_F_NO_PREALLOC,
	})
	if err != nil {
		return err
	}
	for _, l := range ipLayouts {
		fd, err := sockfilter.Open("saru_meter", assembleMeter(l, m.addresses.FD(), m.groups.FD(), fitPort), l.etherType)
		if err != nil {
			return err
		}
		m.sockets = append(m.sockets, fd)
	}
	return nil
}

// Read implements PacketCounter.
func (m *Meter) Read(vips []netip.Prefix, mustBeExact bool) (_ Counts, hasGap bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mayPause = !mustBeExact
	hasGap = !slices.Equal(vips, m.vips) || mustBeExact && m.pause != nil
	err = m.setVIPsLocked(vips)
	now := time.Now()
	isRoundOver := now.Sub(m.round.at) >= minRoundTime
	wasPaused := m.pause != nil
	if wasPaused && (isRoundOver || mustBeExact) {
		err = errors.Join(err, m.resumeLocked())
	}
	reading, readErr := m.readLocked(m.pause != nil)
	if isRoundOver && m.pause == nil {
		m.beginRoundLocked(reading, wasPaused || isBusy(m.round, reading))
	}
	return m.counts, hasGap, errors.Join(err, readErr)
}

func (m *Meter) setVIPsLocked(vips []netip.Prefix) error {
	if slices.Equal(vips, m.vips) {
		return nil
	}
	for _, vip := range m.vips {
		if !slices.Contains(vips, vip) {
			_ = m.addresses.Delete(sockfilter.NewAddressKey(vip)) // This fails only if the key is gone.
		}
	}
	for _, vip := range vips {
		if err := m.addresses.Put(sockfilter.NewAddressKey(vip), uint8(1)); err != nil {
			return fmt.Errorf("add %v to the socket filter: %w", vip, err)
		}
	}
	m.vips = vips
	return nil
}

// readLocked brings m.counts up to date. In a pause it needs withIPVS for that.
func (m *Meter) readLocked(withIPVS bool) (meterReading, error) {
	r := meterReading{at: time.Now()}
	var byProcessor []groupCounts
	if err := m.groups.Lookup(uint32(0), &byProcessor); err != nil {
		return r, fmt.Errorf("read the socket filter's counters: %w", err)
	}
	clear(m.counts[:ClientGroups])
	for _, groups := range byProcessor {
		for i, n := range groups {
			m.counts[i] += n
			r.bySockets += n
		}
	}
	if withIPVS {
		if n, ok := m.readIPVSPackets(); ok {
			r.byIPVS = n
		}
	}
	if p := m.pause; p != nil && r.byIPVS > p.byIPVS {
		// The sockets go and return one after the other, so they have seen some of these packets.
		byIPVS, bySockets := r.byIPVS-p.byIPVS, r.bySockets-p.bySockets
		m.counts[Ungrouped] = max(m.counts[Ungrouped], p.ungrouped+byIPVS-min(bySockets, byIPVS))
	}
	r.ungrouped = m.counts[Ungrouped]
	return r, nil
}

func isBusy(from, to meterReading) bool {
	return float64(to.bySockets-from.bySockets) >= busyPacketRate*to.at.Sub(from.at).Seconds()
}

// isCountedByIPVS reports whether IPVS has counted about as many packets as the sockets.
func isCountedByIPVS(from, to meterReading) bool {
	bySockets, byIPVS := float64(to.bySockets-from.bySockets), float64(to.byIPVS)-float64(from.byIPVS)
	return math.Abs(bySockets-byIPVS) <= maxMismatch*bySockets
}

func (m *Meter) beginRoundLocked(now meterReading, isBusy bool) {
	m.round = now
	if !isBusy || !m.mayPause {
		return
	}
	if start, err := m.readLocked(true); err == nil {
		time.AfterFunc(glanceTime, func() { m.endGlance(start) })
	}
}

func (m *Meter) endGlance(start meterReading) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sockets == nil || !m.mayPause || m.pause != nil {
		return
	}
	end, err := m.readLocked(true)
	if err != nil || !isBusy(start, end) || !isCountedByIPVS(start, end) {
		return
	}
	m.pause = &end
	for _, fd := range m.sockets {
		// A packet socket cannot be unbound, so it waits for a protocol that never comes. One that
		// stays by an error only goes on counting.
		_ = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(unix.ETH_P_LOOP), Ifindex: loopbackIndex})
	}
}

func (m *Meter) resumeLocked() error {
	for i, fd := range m.sockets {
		if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(ipLayouts[i].etherType)}); err != nil {
			return fmt.Errorf("bind the socket that counts packets: %w", err)
		}
	}
	_, err := m.readLocked(true)
	m.pause = nil
	return err
}

// Close leaves nothing in the kernel.
func (m *Meter) Close() (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, fd := range m.sockets {
		err = errors.Join(err, unix.Close(fd))
	}
	m.sockets = nil
	return errors.Join(err, m.addresses.Close(), m.groups.Close())
}
