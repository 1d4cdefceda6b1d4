package wholemachines

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/test/lib/labtest"
	"saru/test/lib/machinelab"
	"saru/test/lib/testnet"
)

// daemonsByPort has the UDP ports of the sealed datagrams.
var daemonsByPort = map[uint16]string{7947: "saru", 8849: "syncd", 7945: "checkd"}

// A bootIDWatcher reads the boot IDs in a machine's datagrams, at its port of the switch.
type bootIDWatcher struct {
	mu     sync.Mutex
	isSeen map[seal.BootID]bool
	// renewedAt has the time at which each daemon's newest ID first appeared.
	renewedAt map[string]time.Time
	// firstBodies has the beginning of the ciphertext that first followed each header.
	firstBodies map[[seal.HeaderSize]byte][]byte
	// repeats counts the datagrams with an earlier one's header and another ciphertext, by daemon.
	// leaks counts those among them whose ciphertext is partly the same.
	repeats, leaks map[string]int
}

func (p *pair) watchBootIDs(t *testing.T, m *machinelab.VM) *bootIDWatcher {
	var socket *os.File
	labtest.Must(t, testnet.Within(p.Switch.Net, func() error {
		port, err := net.InterfaceByName(m.Port())
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		socket = os.NewFile(uintptr(fd), "capture")
		if err := unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1); err != nil {
			return err
		}
		// The protocol is in the network's byte order.
		return unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: port.Index, Protocol: unix.ETH_P_ALL << 8})
	}))
	w := &bootIDWatcher{
		isSeen: map[seal.BootID]bool{}, renewedAt: map[string]time.Time{},
		firstBodies: map[[seal.HeaderSize]byte][]byte{}, repeats: map[string]int{}, leaks: map[string]int{},
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		packet := make([]byte, 256)
		for {
			size, err := socket.Read(packet)
			if err != nil {
				return
			}
			w.notePacket(packet[:size])
		}
	})
	t.Cleanup(func() {
		socket.Close()
		reader.Wait()
	})
	return w
}

func (w *bootIDWatcher) notePacket(packet []byte) {
	const udpHeaderSize = 8
	ip, err := ipv4.ParseHeader(packet)
	if err != nil || ip.Version != ipv4.Version || ip.Protocol != unix.IPPROTO_UDP || ip.FragOff != 0 {
		return
	}
	udp := packet[ip.Len:]
	if len(udp) < udpHeaderSize+seal.HeaderSize {
		return
	}
	daemon := daemonsByPort[binary.BigEndian.Uint16(udp[2:])]
	id := seal.BootID(udp[udpHeaderSize+seal.BootIDOffset:])
	w.mu.Lock()
	defer w.mu.Unlock()
	if daemon != "" && !w.isSeen[id] {
		w.isSeen[id] = true
		w.renewedAt[daemon] = time.Now()
	}
	if daemon != "" {
		w.compareWithFirstUse(daemon, udp[udpHeaderSize:])
	}
}

// compareWithFirstUse looks for what a repeated key stream shows: the ciphertexts are equal wherever
// the messages are, as in the sender's name.
func (w *bootIDWatcher) compareWithFirstUse(daemon string, datagram []byte) {
	header, body := [seal.HeaderSize]byte(datagram), datagram[seal.HeaderSize:]
	first, isRepeat := w.firstBodies[header]
	if !isRepeat {
		w.firstBodies[header] = bytes.Clone(body)
	}
	if !isRepeat || bytes.Equal(first, body) {
		return
	}
	w.repeats[daemon]++
	const run = 4
	for at := range min(len(first), len(body)) - run {
		if bytes.Equal(first[at:][:run], body[at:][:run]) {
			w.leaks[daemon]++
			return
		}
	}
}

func (w *bootIDWatcher) assertRepeatsRevealNothing(t *testing.T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t.Logf("different messages with one number: %v", w.repeats)
	if len(w.repeats) == 0 {
		t.Error("no daemon has repeated a number, so the test proves nothing")
	}
	if len(w.leaks) > 0 {
		t.Errorf("messages with a repeated key stream: %v", w.leaks)
	}
}

// listRenewed returns the daemons that have begun to use an ID after the given time.
func (w *bootIDWatcher) listRenewed(after time.Time) (daemons []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for daemon, at := range w.renewedAt {
		if at.After(after) {
			daemons = append(daemons, daemon)
		}
	}
	slices.Sort(daemons)
	return daemons
}

// checkNewIDs returns an error unless all daemons have begun to use an ID after the given time.
func (w *bootIDWatcher) checkNewIDs(after time.Time) error {
	if renewed := w.listRenewed(after); len(renewed) < len(daemonsByPort) {
		return fmt.Errorf("the daemons with new boot IDs are %q, want all three", renewed)
	}
	return nil
}
