package saru

import (
	"os"
	"strconv"
	"strings"
)

// readIPVSConnections returns how many connections IPVS has scheduled on this machine, or nil if
// there is no IPVS. It reads the processors' own counters, because the kernel updates their sum
// only every 2 s, which would make a rate jump.
func readIPVSConnections() *uint64 {
	table, err := os.ReadFile("/proc/self/net/ip_vs_stats_percpu")
	if err != nil {
		return nil
	}
	return new(sumConnectionsOfProcessors(string(table)))
}

// sumConnectionsOfProcessors adds up the second column of the rows that begin with a processor's
// number. All numbers are hexadecimal. The row of the sum begins with "~", and the rates follow
// it (ip_vs_stats_percpu_show in net/netfilter/ipvs/ip_vs_ctl.c).
func sumConnectionsOfProcessors(table string) (sum uint64) {
	rows, _, _ := strings.Cut(table, "~")
	for row := range strings.Lines(rows) {
		if fields := strings.Fields(row); len(fields) > 1 {
			// The two rows of the head have no number there.
			n, _ := strconv.ParseUint(fields[1], 16, 64)
			sum += n
		}
	}
	return sum
}
