package ipvs

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/config"
)

const sampleUDPTable = `   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops
   12: 00000000:0044 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 1 2 0000000000000000 0
 1340: 510000E0:2290 0100007F:BEEF 01 00000000:00000300 00:00000000 00000000     0        0 1 2 0000000000000000 7
 1340: 510000E0:2290 00000000:0000 07 00000000:00001A00 00:00000000 00000000     0        0 1 2 0000000000000000 103
`

func TestBackupSocketIsFoundInProcTable(t *testing.T) {
	s, err := findUnconnectedSocket(strings.NewReader(sampleUDPTable), netip.MustParseAddrPort("224.0.0.81:8848"))
	if err != nil || s.queuedBytes != 0x1a00 || s.drops != 103 {
		t.Errorf("%+v, %v", s, err)
	}
	if s, err := findUnconnectedSocket(strings.NewReader(sampleUDPTable), netip.MustParseAddrPort("224.0.0.81:8847")); err == nil {
		t.Errorf("found %+v", s)
	}
}

func FuzzFindUDP(f *testing.F) {
	f.Add(sampleUDPTable)
	f.Fuzz(func(_ *testing.T, text string) {
		_, _ = findUnconnectedSocket(strings.NewReader(text), netip.MustParseAddrPort("224.0.0.81:8848"))
	})
}

// samplePacket goes from 169.254.81.48 to 224.0.0.81 port 8847. It has the payload "abc" and
// two trailing bytes.
const samplePacket = "4500001f 00004000 01110000 a9fe5130 e0000051 8000 228f 000b 0000 616263 ffff"

func TestUDPPayloadAcceptsOnlySyncDatagrams(t *testing.T) {
	to := netip.AddrPortFrom(syncMulticastGroup, 8847)
	good := unhex(t, samplePacket)
	if got, ok := udpPayload(good, tunAddr, to); !ok || string(got) != "abc" {
		t.Fatalf("%q, %v", got, ok)
	}
	for at, value := range map[int]byte{
		0: 0x65, 3: 0xff, 6: 0x20, 7: 1, 9: 6, 15: 0x31, 19: 0x52, 23: 0x90, 25: 0xff,
	} {
		bad := bytes.Clone(good)
		bad[at] = value
		if got, ok := udpPayload(bad, tunAddr, to); ok {
			t.Errorf("byte %d set to %#x: accepted as %q", at, value, got)
		}
	}
	for n := range 31 {
		if got, ok := udpPayload(good[:n], tunAddr, to); ok {
			t.Errorf("cut to %d bytes: accepted as %q", n, got)
		}
	}
}

func FuzzPayload(f *testing.F) {
	f.Add(unhex(f, samplePacket))
	f.Fuzz(func(t *testing.T, p []byte) {
		if got, ok := udpPayload(p, tunAddr, netip.AddrPortFrom(syncMulticastGroup, 8847)); ok && len(got) > len(p)-28 {
			t.Errorf("%d bytes of payload in %d", len(got), len(p))
		}
	})
}

func TestDeletionRecordClosesAndShortensEntry(t *testing.T) {
	c := beatEntry(1)
	c.Protocol, c.State = 6, 1
	if d := deletionRecord(&c); d.State != 6 || d.Flags&conntable.FlagInactive == 0 || d.Timeout != time.Second || d.Dest != c.Dest || d.Key != c.Key {
		t.Errorf("TCP: %+v", d)
	}
	c.Template = true
	if d := deletionRecord(&c); d.State != 1 || d.Flags != c.Flags || d.Timeout != time.Second {
		t.Errorf("template: %+v", d)
	}
}

func TestBeatEntriesAreDistinctAndOutlastRefreshPeriod(t *testing.T) {
	for _, tt := range []struct {
		rate    int
		refresh time.Duration
	}{{20, 10 * time.Second}, {1, time.Second}, {1000, time.Minute}} {
		b := newBeatState(tt.rate, tt.refresh)
		seen := map[conntable.Key]bool{}
		for i := range b.entries {
			c := &b.entries[i]
			if !IsBeat(c) || beatIndex(c) != i || seen[c.Key] {
				t.Fatalf("entry %d: %+v", i, c)
			}
			seen[c.Key] = true
		}
		round := time.Duration(len(b.entries)) * time.Second / time.Duration(tt.rate)
		if round <= tt.refresh && len(b.entries) < maxBeatEntries {
			t.Errorf("%d a second come round in %v, which the kernel skips within %v", tt.rate, round, tt.refresh)
		}
		if b.entriesAhead < 1 || b.entriesAhead >= len(b.entries) {
			t.Errorf("injected %d ahead of %d", b.entriesAhead, len(b.entries))
		}
	}
}

func TestOpenTapRejectsInvalidConfig(t *testing.T) {
	for _, tt := range []struct {
		cfg  Config
		want string
	}{
		{Config{Interface: "waytoolonginterface"}, "waytoolong"},
		{Config{Interface: "../x"}, "../x"},
		{Config{CapturePort: 8848}, "8848"},
		{Config{CaptureID: 82}, "82"},
		{Config{MaxLen: 20000}, "20000"},
		{Config{RefreshPeriod: 1500 * time.Millisecond}, "1.5s"},
		{Config{BeatRate: -1}, "-1"},
	} {
		_, err := OpenTap(testLog(t), tt.cfg)
		if config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v", tt.cfg, err)
		}
	}
}
