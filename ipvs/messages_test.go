package ipvs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/kernel/rawsys"
	"saru/syncproto/kernelsync"
)

// unusualConns returns connections that a test's traffic cannot create. The kernel accepts
// them by injection, and reports them at their next packet.
func unusualConns() map[string]conntable.Connection {
	at := func(proto uint8, client, virtual, dest string) conntable.Connection {
		var c conntable.Connection
		c.Protocol, c.Timeout = proto, 300*time.Second
		c.Client, c.Virtual, c.Dest = netip.MustParseAddrPort(client), netip.MustParseAddrPort(virtual), netip.MustParseAddrPort(dest)
		return c
	}
	masq := at(kernelsync.ProtoUDP, "127.82.0.2:9001", "127.82.0.1:9000", "10.82.0.5:9005")
	masq.Flags = conntable.FlagFwdMasq | conntable.FlagSeqMask
	masq.Seq = &conntable.SeqPair{In: conntable.Seq{Init: 1, Delta: 2, Prev: 3}, Out: conntable.Seq{Init: 0xfffffffe, Delta: 0x80000000, Prev: 7}}
	tunnel := at(kernelsync.ProtoUDP, "127.82.0.2:9002", "127.82.0.1:9000", "10.82.0.6:9000")
	tunnel.Flags, tunnel.FWMark = conntable.FlagFwdTunnel|conntable.FlagNoOutput, 0xfeedf00d
	six := at(kernelsync.ProtoUDP, "[2001:db8::100]:9004", "[2001:db8::100]:9000", "[2001:db8::5]:9000")
	six.Flags = conntable.FlagFwdGate
	sctp := at(kernelsync.ProtoSCTP, "127.82.0.2:9005", "127.82.0.1:9000", "10.82.0.8:9000")
	sctp.Flags, sctp.State, sctp.Timeout = conntable.FlagFwdGate, 8, 15*time.Minute // ESTABLISHED
	return map[string]conntable.Connection{"masq with sequence data": masq, "tunnel with a mark": tunnel, "IPv6": six, "SCTP": sctp}
}

// The kernel reports injected connections unchanged, in both versions of its protocol: flags,
// mark, sequence data, IPv6 and SCTP. With -v the test prints the messages, for kernelsync's
// testdata.
func TestKernelReportsInjectedConnectionsUnchanged(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	if err := addLocalService(); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("ip", "-6", "addr", "add", vip6+"/128", "dev", "lo", "nodad").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	// Without an IPv6 service the kernel does not look at IPv6 packets.
	if err := ipvsadm("-A", "-t", "["+vip6+"]:80", "-s", "rr"); err != nil {
		t.Fatal(err)
	}
	for _, version := range []string{"1", "0"} {
		t.Run("version "+version, func(t *testing.T) {
			cfg := testConfig(t)
			cfg.MaxLen = 1472
			tap := openTapWithVersion(t, cfg, version)
			want := map[conntable.Key]conntable.Connection{}
			for name, c := range unusualConns() {
				if version == "0" {
					// Version 0 has sequence data, but no IPv6, mark or timeout.
					if c.Client.Addr().Is6() {
						continue
					}
					c.FWMark = 0
				}
				if _, bad, err := tap.injector.inject([]conntable.Connection{c}); bad > 0 || err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				eventually(t, name+" in the table", func() bool { _, ok, _ := findEntry(c.Key); return ok })
				if err := sendPacketOf(&c); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				want[c.Key] = c
			}
			reported := map[conntable.Key]conntable.Connection{}
			for _, c := range readSyncMessages(t, tap) {
				reported[c.Key] = c
			}
			for key, w := range want {
				got, ok := reported[key]
				got.Flags &^= conntable.FlagSync
				if version == "0" {
					w.Timeout = 0
				} else {
					got.Flags &= conntable.FlagBackupMask
				}
				// Debian's 5.10 and 6.18 lack the fix for the swapped arguments of hton_seq in
				// ip_vs_sync_conn (ip_vs_sync.c), so they send the option without its values.
				unfixed := strings.HasPrefix(rawsys.KernelRelease(), "5.10.") || strings.HasPrefix(rawsys.KernelRelease(), "6.18.")
				if version == "1" && got.Seq != nil && unfixed {
					got.Seq = w.Seq
				}
				if !ok || !reflect.DeepEqual(got, w) {
					t.Errorf("the kernel reported %+v, %v\nwant %+v", got, ok, w)
				}
			}
			for key := range want {
				if err := tap.Delete(reported[key]); err != nil {
					t.Error(err)
				}
				eventually(t, "it is gone", func() bool { _, ok, _ := findEntry(key); return !ok })
			}
		})
	}
}

// sendPacketOf sends a packet from c's client.
func sendPacketOf(c *conntable.Connection) error {
	if c.Protocol == kernelsync.ProtoUDP {
		conn, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(c.Client), net.UDPAddrFromAddrPort(c.Virtual))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte("x"))
		return ignoreUnsent(err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(c.Protocol))
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	p := binary.BigEndian.AppendUint16(nil, c.Client.Port())
	p = binary.BigEndian.AppendUint16(p, c.Virtual.Port())
	p = append(p, make([]byte, 8)...)                                          // tag, checksum
	p = append(p, 0, 3, 0, 20, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4) // a chunk of data
	err = errors.Join(
		unix.Bind(fd, &unix.SockaddrInet4{Addr: c.Client.Addr().As4()}),
		ignoreUnsent(unix.Sendto(fd, p, 0, &unix.SockaddrInet4{Addr: c.Virtual.Addr().As4()})),
	)
	return err
}

// ignoreUnsent is for packets that IPVS saw and could not forward, since there
// is no such real server.
func ignoreUnsent(err error) error {
	for _, e := range []error{unix.EPERM, unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EINVAL} {
		if errors.Is(err, e) {
			return nil
		}
	}
	return err
}

// readSyncMessages decodes what the kernel sends until its buffers are flushed. It checks that
// each message of version 1 encodes to the same bytes again.
func readSyncMessages(t *testing.T, tap *Tap) (conns []conntable.Connection) {
	t.Helper()
	tun := tap.tun.Load()
	if err := tun.SetReadDeadline(time.Now().Add(4 * time.Second)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, tunMTU)
	dec := kernelsync.Decoder{SyncID: tap.cfg.CaptureID}
	for {
		n, err := tun.Read(buf)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		msg, ok := udpPayload(buf[:n], tunAddr, netip.AddrPortFrom(syncMulticastGroup, tap.cfg.CapturePort))
		if !ok {
			continue
		}
		t.Logf("message %x", msg)
		first := len(conns)
		if err := dec.Decode(msg, func(c *conntable.Connection) {
			d := *c
			d.PEData = slices.Clone(c.PEData)
			if c.Seq != nil {
				seq := *c.Seq
				d.Seq = &seq
			}
			conns = append(conns, d)
		}); err != nil {
			t.Fatal(err)
		}
		if v1 := len(msg) > 5 && msg[5] == 1; v1 {
			again, _, err := kernelsync.AppendMessage(nil, tap.cfg.CaptureID, kernelsync.MaxSize, conns[first:])
			if err != nil || string(again) != string(msg) {
				t.Errorf("encoded again %x (%v)", again, err)
			}
		}
	}
	if c := dec.Counts; c.Protocol+c.State+c.PE+c.UnknownOption+c.Template+c.OnePacket+c.Miscounted != 0 {
		t.Errorf("dropped: %+v", c)
	}
	return conns
}

func kindOf(c *conntable.Connection) string {
	return fmt.Sprintf("%d %v %s", c.Protocol, c.Template, c.PEName)
}

const vip6 = "2001:db8::100"

// Every message that the kernel sends for plain, persistent, marked and SIP connections, over
// IPv4 and IPv6, decodes without a drop. In version 1 it also encodes to the same bytes again.
// With -v the test prints the messages, for kernelsync's testdata.
func TestKernelMessagesDecodeAndReencode(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	if err := addLocalService(); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("ip", "-6", "addr", "add", vip6+"/128", "dev", "lo", "nodad").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := exec.Command("modprobe", "ip_vs_pe_sip").Run(); err != nil {
		t.Fatal(err)
	}
	for i, version := range []string{"1", "0"} {
		t.Run("version "+version, func(t *testing.T) { captureAllKinds(t, version, 1000*(i+1)) })
	}
}

// captureAllKinds connects to services on the ports from base on. Each call needs its own
// ports, because the kernel does not soon report a template again.
func captureAllKinds(t *testing.T, version string, base int) {
	at := func(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(base+port)) }
	mark := strconv.Itoa(base)
	err := errors.Join(
		addService("-t", at(vip, 80)), addService("-t", at(vip, 81), "-p", "90"), addService("-u", at(vip, 53)),
		addService("-t", at(vip6, 80)), addService("-t", at(vip6, 81), "-p", "90"),
		ipvsadm("-A", "-f", mark, "-s", "rr", "-p", "90"), ipvsadm("-a", "-f", mark, "-r", vip, "-g"),
		exec.Command("nft", "add table ip record; add chain ip record out { type filter hook output priority mangle; };"+
			" add rule ip record out ip daddr "+vip+" tcp dport "+strconv.Itoa(base+82)+" meta mark set "+mark).Run(),
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := addService("-u", at(vip, 60), "-p", "90", "--pe", "sip"); err != nil {
		t.Fatal(err)
	}
	cfg := testConfig(t)
	cfg.MaxLen = 1472
	// The low rate keeps most tap beats out of the printed records.
	cfg.BeatRate = 1
	tap := openTapWithVersion(t, cfg, version)
	call := "INVITE sip:a@b SIP/2.0\r\nCall-ID: 123456789012@10.81.0.1\r\n\r\n"
	for _, to := range []struct{ network, addr, say string }{
		{"udp", at(vip, 53), "x"},
		{"udp", at(vip, 60), call},
		{"tcp", at(vip, 80), ""},
		{"tcp", at(vip, 81), ""},
		{"tcp", at(vip, 82), ""},
		{"tcp", at(vip6, 80), ""},
		{"tcp", at(vip6, 81), ""},
	} {
		connectOnce(t, to.network, to.addr, to.say)
	}
	kinds := map[string]int{}
	for _, c := range readSyncMessages(t, tap) {
		kinds[kindOf(&c)]++
	}
	t.Log(kinds)
	for _, want := range []string{"6 false ", "6 true ", "17 false ", "0 true "} {
		if kinds[want] == 0 {
			t.Errorf("no record of %q", want)
		}
	}
}

// addService adds a virtual service with this host as its real server.
func addService(kind, addr string, more ...string) error {
	return errors.Join(
		ipvsadm(append([]string{"-A", kind, addr, "-s", "rr"}, more...)...),
		ipvsadm("-a", kind, addr, "-r", addr, "-g"),
	)
}

// connectOnce listens at addr, connects to it, sends data, and closes.
func connectOnce(t *testing.T, network, addr, data string) {
	t.Helper()
	var server io.Closer
	var err error
	if network == "tcp" {
		server, err = net.Listen("tcp", addr)
	} else {
		server, err = net.ListenPacket("udp", addr)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	c, err := net.Dial(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if data != "" {
		if _, err := io.WriteString(c, data); err != nil {
			t.Fatal(err)
		}
	}
}
