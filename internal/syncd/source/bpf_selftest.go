package source

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/kernel/rawsys"
	"saru/ipvs"
	"saru/ipvs/observer"
	"saru/ipvs/usersync"
	"saru/syncproto/kernelsync"
)

const (
	// selfTestInjectTimeout is how long the self-test waits for the backup thread.
	selfTestInjectTimeout = 2 * time.Second
	// selfTestEventTimeout is how long the self-test waits for an event. The end of an entry
	// is reported by an RCU callback, which CONFIG_RCU_LAZY can delay by 10 s.
	selfTestEventTimeout = 15 * time.Second
)

// The self-test's entry has the addresses of a tap beat (ipvs.IsBeat), so that mirror, audit
// and peers ignore it.
var (
	selfTestClient  = netip.MustParseAddrPort("127.81.0.1:0")
	selfTestVirtual = netip.MustParseAddrPort("127.81.255.254:8849")
)

// testCapture checks that the attached programs report an entry that the tap injects. It
// discards all events until then, so the caller must read the table afterwards, as after any
// attachment.
//
// If the tap cannot inject, nothing is known about the programs, and the result is nil. The
// sync threads would do no better, and the tap reports that fault itself.
func testCapture(log *slog.Logger, tap *ipvs.Tap, listener *observer.Listener) error {
	entry, err := provokeSelfTestEvents(tap)
	if err != nil {
		log.Debug("cannot test the BPF programs", "err", err)
		return nil
	}
	ctx, stop := context.WithTimeout(context.Background(), selfTestEventTimeout)
	defer stop()
	p := selfTest{entry: entry}
	err = listener.Run(ctx, usersync.Handler{
		Event: func(r *usersync.Record) {
			if p.observeEvent(r) {
				stop()
			}
		},
		// The programs run, and the entry's events may be among the lost ones.
		Lost: func(error) { p.passed = true; stop() },
	})
	if err != nil || p.passed {
		return err
	}
	return fmt.Errorf("%w on Linux %s: the programs are attached, but did not report a test connection; "+
		"use a release of syncd that supports this kernel", observer.ErrUnavailable, rawsys.KernelRelease())
}

// provokeSelfTestEvents injects an entry, sends it a packet and ends it. IPVS sees the packet
// only if it has an IPv4 service and no firewall drops the packet. The end is reported in any
// case.
func provokeSelfTestEvents(tap *ipvs.Tap) (conntable.Connection, error) {
	socket, err := net.DialUDP("udp4", net.UDPAddrFromAddrPort(selfTestClient), net.UDPAddrFromAddrPort(selfTestVirtual))
	if err != nil {
		return conntable.Connection{}, err
	}
	defer socket.Close()
	entry := selfTestEntry(uint16(socket.LocalAddr().(*net.UDPAddr).Port))
	if err := injectAndWait(tap, entry); err != nil {
		return entry, err
	}
	// The entry's packet count shows whether this packet arrived.
	_, _ = socket.Write([]byte("beat"))

	// A record with another real server ends the entry at once (ip_vs_sync.c, ip_vs_proc_conn).
	// A deletion would take a second.
	successor := entry
	successor.Dest, successor.Timeout = netip.AddrPortFrom(entry.Dest.Addr(), entry.Dest.Port()+1), time.Second
	return entry, injectAndWait(tap, successor)
}

func selfTestEntry(clientPort uint16) conntable.Connection {
	client := netip.AddrPortFrom(selfTestClient.Addr(), clientPort)
	return conntable.Connection{
		Key:  conntable.Key{Protocol: kernelsync.ProtoUDP, Client: client, Virtual: selfTestVirtual},
		Dest: selfTestVirtual, Flags: conntable.FlagFwdLocal, Timeout: selfTestEventTimeout,
	}
}

func injectAndWait(tap *ipvs.Tap, c conntable.Connection) error {
	ctx, stop := context.WithTimeout(context.Background(), selfTestInjectTimeout)
	defer stop()
	if err := tap.Inject([]conntable.Connection{c}); err != nil {
		return err
	}
	return tap.Settle(ctx)
}

// A selfTest decides from the events of one entry whether the BPF programs work.
type selfTest struct {
	entry  conntable.Connection
	passed bool
}

// observeEvent reports whether the event r belongs to the test entry, and so decides the test.
// The entry's end passes the test only if the entry had no packet, because a packet must have
// been reported before.
func (t *selfTest) observeEvent(r *usersync.Record) (decided bool) {
	if r.Key != t.entry.Key || r.Dest != t.entry.Dest {
		return false
	}
	t.passed = t.passed || r.Kind != usersync.KindExpired || r.Packets == 0
	return true
}
