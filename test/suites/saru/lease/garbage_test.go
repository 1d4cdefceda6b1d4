package lease

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/membership"
	"saru/test/lib/sarulab"
)

// Invalid messages arrive at the heartbeats' port and at the shared MAC, as fast as a host can
// send them. They change nothing, and are counted by reason.
func TestInvalidHeartbeatsAreCountedAndIgnored(t *testing.T) {
	l := sarulab.New(t, 3, "")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	recorded := l.Nodes[1].StartCapture().CollectSealed(100)
	bad := l.NewNS()
	l.Plug(bad, "br0", "bad", "10.9.0.66")
	salvo := invalidMessages(l, recorded)

	type facts struct {
		epoch                     uint64
		buckets                   int
		fences, mutes, lostGrants uint64
	}
	look := func(n *sarulab.Node) (facts, map[string]uint64) {
		st, err := n.Status()
		l.Must(err)
		p := &st.ProtocolStats
		return facts{st.Epoch, st.Share.OpenBuckets, p.Fences, p.Mutes, p.LostGrants}, st.Engine.DroppedMessagesByReason
	}
	var before []facts
	var counted []map[string]uint64
	for _, n := range l.Nodes {
		f, drops := look(n)
		before, counted = append(before, f), append(counted, drops)
	}
	mark, sent := time.Now(), 0
	l.Must(sarulab.InNamespace(bad, func() (err error) { sent, err = floodDirectors(l, salvo, 3*time.Second); return err }))
	t.Logf("%d messages in %v", sent, time.Since(mark).Round(time.Millisecond))
	l.CheckSeamless("garbage", mark)
	for i, n := range l.Nodes {
		after, drops := look(n)
		if after != before[i] {
			t.Errorf("%s was %+v, and is %+v", n.Name, before[i], after)
		}
		for _, why := range []error{
			seal.ErrTooShort, seal.ErrVersion, seal.ErrUnknownKey, seal.ErrForged, seal.ErrReplay,
			membership.ErrTruncated, membership.ErrMalformed, membership.ErrVersion,
		} {
			if drops[why.Error()] == counted[i][why.Error()] {
				t.Errorf("%s has counted nothing as %q: %v", n.Name, why, drops)
			}
		}
	}
	stop()
	l.CheckNoDuplicates()
}

// Only such a forgery reaches the cipher, which allocates. The garbage collector must not stall the heartbeats.
func TestFloodOfForgeriesCostsNoLease(t *testing.T) {
	l := sarulab.New(t, 2, "")
	l.Start()
	var forgeries [][]byte
	for _, sealed := range l.Nodes[1].StartCapture().CollectSealed(20) {
		forged := make([]byte, 1400)
		copy(forged, sealed[:seal.HeaderSize])
		// This sequence number is far ahead.
		forged[18] = 1
		forgeries = append(forgeries, forged)
	}
	bad := l.NewNS()
	l.Plug(bad, "br0", "bad", "10.9.0.66")
	l.Must(sarulab.InNamespace(bad, func() error {
		_, err := floodDirectors(l, forgeries, 5*time.Second)
		return err
	}))
	for _, n := range l.Nodes {
		st, err := n.Status()
		l.Must(err)
		forged, stats := st.Engine.DroppedMessagesByReason[seal.ErrForged.Error()], st.ProtocolStats
		t.Logf("%s has refused %d forgeries", n.Name, forged)
		if forged < 1000 || stats.Fences+stats.LostGrants > 0 {
			t.Errorf("%s: %d forgeries, %d fences and %d lost grants", n.Name, forged, stats.Fences, stats.LostGrants)
		}
	}
}

// invalidMessages returns invalid messages of every kind, some of them made from the valid
// messages in good.
func invalidMessages(l *sarulab.Lab, good [][]byte) (all [][]byte) {
	r := rand.New(rand.NewPCG(1, 2))
	noise := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return b
	}
	keys, err := seal.LoadKeyring(l.Dir + "/key")
	l.Must(err)
	foreign, err := seal.ParseKeyring([]byte(seal.NewKey()))
	l.Must(err)
	ours, theirs := seal.NewSealer(keys, "heartbeat"), seal.NewSealer(foreign, "heartbeat")
	sealed := func(by *seal.Sealer, plain []byte) []byte {
		b, _ := by.Seal(nil, plain)
		return b
	}
	fetch := membership.Fetch{Share: 1, Cluster: membership.ClusterID("lab"), From: membership.ID("d9"), Inc: 9}
	old := fetch.Append(nil)
	old[1] = 1
	lies := fetch.Append(nil)
	// No message has this type.
	lies[0] = 99
	for _, g := range good {
		forged := append([]byte(nil), g...)
		// The changed sequence number has not been seen, so this is no replay.
		forged[20] ^= 1
		all = append(all, g, g[:len(g)/2], g[:r.IntN(20)], forged, noise(r.IntN(1400)),
			sealed(theirs, fetch.Append(nil)), sealed(ours, noise(r.IntN(20))), sealed(ours, old), sealed(ours, lies), sealed(ours, fetch.Append(nil)[:26]))
	}
	return all
}

// floodDirectors sends all messages to each director and as broadcast frames, over and over for
// the given duration. It returns how many it sent.
func floodDirectors(l *sarulab.Lab, all [][]byte, duration time.Duration) (sent int, err error) {
	ifi, err := net.InterfaceByName("eth0")
	if err != nil {
		return 0, err
	}
	udp, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(udp)
	raw, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(raw)
	link := &unix.SockaddrLinklayer{Ifindex: ifi.Index, Halen: 6}
	head := append(bytes.Repeat([]byte{0xff}, 6), ifi.HardwareAddr...)
	head = binary.BigEndian.AppendUint16(head, sarulab.HeartbeatEtherType)
	for end := time.Now().Add(duration); time.Now().Before(end); {
		for _, b := range all {
			for i := range l.Nodes {
				// A message that finds no room is lost, which does not matter here.
				_ = unix.Sendto(udp, b, 0, &unix.SockaddrInet4{Port: sarulab.HeartbeatPort, Addr: [4]byte{10, 9, 0, byte(2 + i)}})
			}
			_ = unix.Sendto(raw, append(head, b...), 0, link)
			sent += 1 + len(l.Nodes)
		}
	}
	return sent, nil
}
