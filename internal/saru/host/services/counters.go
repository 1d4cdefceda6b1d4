package services

import (
	"os"
	"strconv"
	"strings"
)

// These are columns of /proc/net/ip_vs_stats_percpu.
const ipvsConnectionsColumn, ipvsIncomingPacketsColumn = 1, 2

// ReadConnectionCount returns how many connections IPVS has scheduled on this machine, or nil if
// there is no IPVS.
func ReadConnectionCount() *uint64 {
	if n, ok := readIPVSCounter(ipvsConnectionsColumn); ok {
		return &n
	}
	return nil
}

// ReadPacketCount returns how many packets IPVS has sent to real servers on this machine.
func ReadPacketCount() (n uint64, ok bool) { return readIPVSCounter(ipvsIncomingPacketsColumn) }

// readIPVSCounter reads the processors' own counters, because the kernel updates their sum only
// every 2 s, which would make a rate jump.
func readIPVSCounter(column int) (n uint64, ok bool) {
	table, err := os.ReadFile("/proc/self/net/ip_vs_stats_percpu")
	return sumOverProcessors(string(table), column), err == nil
}

// sumOverProcessors adds up a column of the rows that begin with a processor's number. All numbers
// are hexadecimal. The row of the sum begins with "~", and the rates follow it
// (ip_vs_stats_percpu_show in net/netfilter/ipvs/ip_vs_ctl.c).
func sumOverProcessors(table string, column int) (sum uint64) {
	rows, _, _ := strings.Cut(table, "~")
	for row := range strings.Lines(rows) {
		if fields := strings.Fields(row); len(fields) > column {
			// The two rows of the head have no number there.
			n, _ := strconv.ParseUint(fields[column], 16, 64)
			sum += n
		}
	}
	return sum
}
