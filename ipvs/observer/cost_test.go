package observer

import (
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/testnet"
	"saru/ipvs/usersync"
)

// TestMeasureObserver measures what the programs and their reader add to a packet, and how
// long a dump takes. It is meant for a guest with one processor whose clock counts
// instructions. There a datagram has gone all its way when its send returns.
func TestMeasureObserver(t *testing.T) {
	if os.Getenv("SARU_MEASURE") == "" {
		t.Skip("a measurement; set SARU_MEASURE=1")
	}
	const blocks, packets = 5, 3000
	s := newSite(t, programs(t), "\n-A -u $VIP:53 -s rr\n-a -u $VIP:53 -r $SERVER -g")
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	send, port := s.raw(t, client, unix.IPPROTO_UDP, vip), uint16(1000)
	median := func(step uint16) time.Duration {
		var each []time.Duration
		for range blocks {
			start := time.Now()
			for range packets {
				port += step
				send(datagram(port, 53))
			}
			each = append(each, time.Since(start)/packets)
		}
		slices.Sort(each)
		return each[blocks/2]
	}
	measure := func(how string) {
		t.Logf("%s: a packet %v, one that makes an entry %v", how, median(0), median(1))
		n, start := 0, time.Now()
		must(t, s.Dump(nil, func(*usersync.Record) error { n++; return nil }))
		t.Logf("a dump of %d entries in %d buckets: %v", n, s.buckets, time.Since(start))
	}
	measure("not observed")
	var events atomic.Int64
	s.listen(t, func(*usersync.Record) { events.Add(1) })
	measure("observed")
	testnet.Await(t, "every entry is reported", func() bool { return events.Load() >= blocks*packets })
}
