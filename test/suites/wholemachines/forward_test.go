package wholemachines

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/test/lib/labtest"
	"saru/test/lib/machinelab"
)

// forwardThroughEachDirector lets each card pass on uploads as that of the master.
func forwardThroughEachDirector(t *testing.T, p *pair) {
	for _, m := range p.machines() {
		// The restart makes the partner the master.
		m.MustRun("systemctl restart saru")
		p.awaitHealthy(t)
		p.assertUploadsAreForwarded(t, p.partnerOf(m))
	}
	t.Log("an operator switches LRO on")
	p.d1.MustRun("ethtool --features " + p.d1.Interface() + " lro on")
	p.assertUploadsAreForwarded(t, p.d1)
}

// assertUploadsAreForwarded makes so many uploads that some very probably belong to the master's partner.
func (p *pair) assertUploadsAreForwarded(t *testing.T, master *machinelab.VM) {
	const count, size = 16, 2 << 20
	p.awaitStatus(t, master, "a master that forwards", func(s *api.Status) bool {
		return isHealthy(s) && s.Master == s.Node && s.Share.Mode == "forward"
	})
	var slowest time.Duration
	var repeated uint64
	for range count {
		u := p.mustConnect(t, "near")
		began := time.Now()
		if err := u.finishBody(size); err != nil {
			t.Fatalf("an upload through %s with %s: %v", master.Name, master.Card, err)
		}
		slowest = max(slowest, clock.Since(began))
		repeated += u.countRepeatedBytes(t)
	}
	t.Logf("through %s with %s, the slowest upload took %v, and %d bytes were repeated", master.Name, master.Card, slowest, repeated)
	// TCP hides the loss of merged packets, since it repeats their segments one by one.
	if repeated > count*size/10 {
		t.Errorf("the client had to repeat over a tenth of its %d bytes", count*size)
	}
}

func (u *uploader) countRepeatedBytes(t *testing.T) uint64 {
	raw, err := u.SyscallConn()
	labtest.Must(t, err)
	var info *unix.TCPInfo
	labtest.Must(t, raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }))
	labtest.Must(t, err)
	return info.Bytes_retrans
}
