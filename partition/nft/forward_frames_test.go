package nft_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/partition"
	"saru/partition/nft"
)

// Single frames are sent to one director, and the frames that leave it are compared with its routes.
func TestEachFrameLeavesOnlyForDirectorsThatNeedIt(t *testing.T) {
	lan, d := newHost(t, "lan"), &director{host: newHost(t, "d1")}
	lan.connect(d.host, "eth1")
	cfg := testConfig(time.Hour)
	cfg.Plan.VIPs = partition.Hosts(vip, vip6)
	cfg.Flooded = sharedMAC
	cfg.Local = true
	forwarder := d.openForwarding(cfg)
	d.renewLease(1)
	tap := lan.openTap("eth1", d.ownMAC)

	// Only the bucket of port 40001 changes. That of the marker always belongs to peer 1.
	peer := func(n byte) nft.MAC { return nft.MAC{2, 0, 0, 0, 0, n} }
	bucketOf := func(from uint16) int {
		return cfg.Plan.Bucket(cfg.Plan.Default, netip.AddrPortFrom(vip, from), netip.AddrPortFrom(vip, port))
	}
	bucket, markerBucket := bucketOf(40001), bucketOf(markerPort)
	type state struct {
		holding    nft.Desired
		open, rest byte
		also, all  []byte
	}
	enter := func(s state) {
		r := nft.Routes{Open: map[int]nft.MAC{markerBucket: peer(1)}, Rest: map[int]nft.MAC{}, AlsoRest: map[int][]nft.MAC{}, Held: s.holding.Rest}
		if s.open != 0 {
			r.Open[bucket] = peer(s.open)
		}
		if s.rest != 0 {
			r.Rest[bucket] = peer(s.rest)
		}
		for _, n := range s.also {
			r.AlsoRest[bucket] = append(r.AlsoRest[bucket], peer(n))
		}
		for _, n := range s.all {
			r.All = append(r.All, peer(n))
		}
		must(t, d.filter.Apply(s.holding))
		must(t, forwarder.Set(r))
	}
	three, ours := []byte{1, 2, 3}, partition.SetOf(bucket)
	foreign := state{open: 2, rest: 2, all: three}
	most := state{open: nft.MaxPeers, rest: nft.MaxPeers}
	for n := range byte(nft.MaxPeers) {
		most.all = append(most.all, n+1)
	}
	router := nft.MAC{2, 0, 0, 0, 1, 0}

	for _, v6 := range []bool{false, true} {
		connection := flow{proto: partition.TCP, port: 40001, v6: v6}
		syn, ack := connection.packet(1, true), connection.packet(1, false)
		probe, returnedProbe := composeProbe(connection, nft.ForwardingProbeSeq), composeProbe(connection, 0x72757361)
		source := returnedProbe[map[bool]int{false: 12, true: 8}[v6]:]
		copy(source, []byte{source[2], source[3], source[0], source[1]})
		for _, c := range []struct {
			name string
			state
			from   nft.MAC
			to     net.HardwareAddr
			vlan   uint16
			packet []byte
			// leavesAs is set if the packet changes.
			leavesAs []byte
			want     string
		}{
			{name: "SYN", state: foreign, from: router, packet: syn, want: "2"},
			{name: "ACK", state: foreign, from: router, packet: ack, want: "2"},
			{name: "tagged", state: foreign, from: router, vlan: 5, packet: ack, want: "2 in VLAN 5"},
			{name: "from a director", state: foreign, from: peer(3), packet: ack},
			{name: "from its owner", state: foreign, from: peer(2), packet: syn},
			{name: "flooded", state: foreign, from: router, to: sharedMAC, packet: syn},
			{name: "for another host", state: foreign, from: router, to: net.HardwareAddr{2, 0, 0, 0, 2, 0}, packet: syn},
			{name: "probe", state: foreign, from: peer(2), packet: probe, leavesAs: returnedProbe, want: "2"},
			{name: "probe in a third's bucket", state: foreign, from: peer(3), packet: probe, leavesAs: returnedProbe, want: "3"},
			{name: "probe in our bucket", state: state{holding: nft.Desired{Open: ours, Rest: ours}, all: three}, from: peer(3), packet: probe, leavesAs: returnedProbe, want: "3"},
			{name: "returned probe", state: foreign, from: peer(3), packet: returnedProbe},
			{name: "ours", state: state{holding: nft.Desired{Open: ours, Rest: ours}, all: three}, from: router, packet: ack},
			{name: "nobody's", state: state{all: three}, from: router, packet: ack},
			{name: "SYN before the taker opens", state: state{rest: 2, all: three}, from: router, packet: syn},
			{name: "ACK before the taker opens", state: state{rest: 2, all: three}, from: router, packet: ack, want: "2"},
			{name: "moving away", state: state{holding: nft.Desired{Rest: ours}, open: 3, rest: 3, all: three}, from: router, packet: ack, want: "3"},
			{name: "SYN while others linger", state: state{open: 2, rest: 2, also: []byte{1, 3}, all: three}, from: router, packet: syn, want: "2"},
			{name: "ACK while others linger", state: state{open: 2, rest: 2, also: []byte{1, 3}, all: three}, from: router, packet: ack, want: "1, 2, 3"},
			{name: "ours while another lingers", state: state{holding: nft.Desired{Open: ours, Rest: ours}, also: []byte{3}, all: three}, from: router, packet: ack, want: "3"},
			{name: "to a new MAC", state: state{open: 9, rest: 9, all: []byte{1, 3, 9}}, from: router, packet: ack, want: "9"},
			{name: "from a director that has left", state: state{open: 3, rest: 3, all: []byte{1, 3}}, from: peer(2), packet: ack, want: "3"},
			{name: "from the director behind a free slot", state: state{open: 1, rest: 1, all: []byte{1, 3}}, from: peer(3), packet: ack},
			{name: "to the last of most directors", state: most, from: router, packet: ack, want: "31"},
			{name: "from the last of most directors", state: most, from: peer(nft.MaxPeers), packet: ack},
		} {
			enter(c.state)
			if c.to == nil {
				c.to = d.ownMAC
			}
			if c.leavesAs == nil {
				c.leavesAs = c.packet
			}
			tap.send(c.to, c.from, c.vlan, c.packet)
			if got := tap.listReceivers(c.leavesAs); got != c.want {
				t.Errorf("%s, IPv6 %t: left for %q, want %q", c.name, v6, got, c.want)
			}
		}
	}
}

// composeProbe returns a flow's reset to the port discard.
func composeProbe(f flow, seq uint32) []byte {
	packet := f.packet(1, false)
	tcp := packet[len(packet)-20:]
	binary.BigEndian.PutUint16(tcp[2:], 9)
	binary.BigEndian.PutUint32(tcp[4:], seq)
	tcp[13] = 0x04
	return packet
}

// markerPort is the source port of the datagram that ends a tap's wait.
const markerPort = 40002

// A tap exchanges raw frames with one director.
type tap struct {
	*wire
	director net.HardwareAddr
}

func (h *host) openTap(device string, director net.HardwareAddr) *tap {
	w := h.openWire(device)
	must(h.t, unix.SetsockoptInt(w.fd, unix.SOL_PACKET, unix.PACKET_AUXDATA, 1))
	must(h.t, unix.SetsockoptTimeval(w.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}))
	must(h.t, unix.Bind(w.fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(unix.ETH_P_ALL), Ifindex: w.ifindex}))
	// The link may take a while to come up.
	(&network{t: h.t}).eventually(func() string {
		if state := h.run("ip -br link show dev " + device); !strings.Contains(state, " UP ") {
			return state
		}
		return ""
	})
	return &tap{w, director}
}

func (w *tap) send(to net.HardwareAddr, from nft.MAC, vlan uint16, packet []byte) {
	frame := slices.Concat(to, from[:])
	if vlan != 0 {
		frame = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(frame, unix.ETH_P_8021Q), vlan)
	}
	frame = binary.BigEndian.AppendUint16(frame, map[byte]uint16{4: unix.ETH_P_IP, 6: unix.ETH_P_IPV6}[packet[0]>>4])
	must(w.t, unix.Sendto(w.fd, append(frame, packet...), 0, &unix.SockaddrLinklayer{Ifindex: w.ifindex}))
}

// listReceivers names the last byte of each MAC to which the director has sent a packet since the last call.
func (w *tap) listReceivers(packet []byte) string {
	marker := flow{proto: partition.UDP, port: markerPort}.packet(1, true)
	w.send(w.director, nft.MAC(w.own), 0, marker)
	var receivers []string
	for frame, control := make([]byte, 2048), make([]byte, 128); ; {
		n, _, _, _, err := unix.Recvmsg(w.fd, frame, control, 0)
		if err == unix.EINTR {
			continue
		}
		must(w.t, err)
		var details unix.TpacketAuxdata
		_, err = binary.Decode(control[unix.SizeofCmsghdr:], binary.NativeEndian, &details)
		must(w.t, err)
		switch payload := frame[14:n]; {
		case !bytes.Equal(frame[6:12], w.director):
		case bytes.Equal(payload, marker):
			slices.Sort(receivers)
			return strings.Join(receivers, ", ")
		case bytes.Equal(payload, packet) && details.Vlan_tci != 0:
			receivers = append(receivers, fmt.Sprint(frame[5], " in VLAN ", details.Vlan_tci))
		case bytes.Equal(payload, packet):
			receivers = append(receivers, fmt.Sprint(frame[5]))
		}
	}
}
