package main

import (
	"cmp"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// padCable puts a cable between a director and the switch that pads short frames to 60
// bytes, as Ethernet does and veth does not. It returns the number of frames padded.
func (n *node) padCable() *atomic.Int64 {
	const (
		minimum = 60 // ETH_ZLEN
		// offload is the size of struct virtio_net_hdr, which marks a checksum that is still
		// to be computed.
		offload = 10
	)
	for _, command := range []string{"set " + n.name + " nomaster", "add cable type veth peer name jack", "set jack master br0 up", "set cable up"} {
		n.lab.run(n.switchNS, "ip link "+command)
	}
	var ends [2]*os.File
	for i, name := range []string{n.name, "cable"} {
		n.must(inNamespace(n.switchNS, func() error {
			ifi, err := net.InterfaceByName(name)
			if err != nil {
				return err
			}
			fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
			ends[i] = os.NewFile(uintptr(fd), name)
			return cmp.Or(err,
				unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1),
				unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(unix.ETH_P_ALL), Ifindex: ifi.Index}))
		}))
	}
	var padded atomic.Int64
	for i, from := range ends {
		n.goUntilCleanup(func() { from.Close() }, func() {
			buf := make([]byte, 1<<17)
			for size, err := from.Read(buf); err == nil; size, err = from.Read(buf) {
				if size < offload+minimum {
					clear(buf[size : offload+minimum])
					size = offload + minimum
					padded.Add(1)
				}
				// A cable may lose a frame.
				_, _ = ends[1-i].Write(buf[:size])
			}
		})
	}
	return &padded
}

// Every kind of frame that saru sends or reads is understood with Ethernet's padding:
// those of 'saru check', heartbeats and their answers, ARP, probes, and clients' packets.
func TestFramesWithEthernetPaddingAreParsed(t *testing.T) {
	for _, setup := range []string{setupFlood, setupForward, setupNfqueue} {
		t.Run(setup, func(t *testing.T) {
			s := newSite(t, setup)
			// Without this option a bare ACK is short, too.
			s.run(s.clientNS, "sysctl -qw net.ipv4.tcp_timestamps=0")
			padded := s.victim.padCable()
			s.eventually("two checks hear each other", func() string {
				var other sync.WaitGroup
				defer other.Wait()
				other.Go(func() { s.nodes[1].saru("check") })
				if out, _ := s.victim.saru("check", "--verbose"); !strings.Contains(out, `a check on "d2"`) {
					return out
				}
				return ""
			})
			s.start()
			s.awaitServed("the start", 2)
			for _, n := range s.nodes {
				s.awaitClientsStatus("probes are answered through "+n.name, n.name, isAnswered)
				st, err := n.status()
				s.must(err)
				for _, p := range st.HeartbeatPaths {
					if p.Name == "frame" && (p.MessagesReceived == 0 || p.MessagesRefused > 0) {
						t.Errorf("%s: %+v", n.name, p)
					}
				}
			}
			if padded.Load() == 0 {
				t.Error("no frame was short")
			}
		})
	}
}
