package shortage

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// The kinds of shortage. They are the values of checker.Result.Shortage, and of a label
// in checkd's metrics.
const (
	NeighbourTableIPv4 = "neighbours_ipv4"
	NeighbourTableIPv6 = "neighbours_ipv6"
	ConntrackTable     = "conntrack"
	CPUTime            = "processor"
	FileDescriptors    = "descriptors"
	LocalPorts         = "ports"
	Memory             = "memory"
	Processes          = "processes"
)

// Kinds lists the kinds of shortage.
var Kinds = []string{NeighbourTableIPv4, NeighbourTableIPv6, ConntrackTable, CPUTime, FileDescriptors, LocalPorts, Memory, Processes}

// Cause returns a few words that describe a kind of shortage.
func Cause(kind string) string {
	return map[string]string{
		NeighbourTableIPv4: "this director's IPv4 neighbour table is full",
		NeighbourTableIPv6: "this director's IPv6 neighbour table is full",
		ConntrackTable:     "this director's conntrack table is full",
		CPUTime:            "this director runs its checks late",
		FileDescriptors:    "this director has too many open files",
		LocalPorts:         "this director has no free local port",
		Memory:             "this director is out of memory or buffers",
		Processes:          "this director cannot start more processes",
	}[kind]
}

// Remedy returns advice for the operator on how to end a kind of shortage. The suggested
// values follow from the current limits, and from the number of addresses that are checked.
func Remedy(kind string, addresses int) string {
	switch kind {
	case NeighbourTableIPv4, NeighbourTableIPv6:
		table, _ := readNeighbourTable(kind == NeighbourTableIPv6)
		return neighbourRemedy(kind == NeighbourTableIPv6, max(table.maxEntries, addresses))
	case ConntrackTable:
		_, limit := readConntrackUsage()
		return fmt.Sprintf("set the sysctl net.netfilter.nf_conntrack_max=%d", 2*max(limit, 1<<15))
	case CPUTime:
		return "its CPU is busy or throttled, or the machine was paused; give checkd more CPU time, or use longer intervals or cheaper patterns"
	case FileDescriptors:
		return fmt.Sprintf("set LimitNOFILE=%d in checkd's unit, and see that the sysctl fs.file-max is larger", max(2*readDescriptorLimit(), 1<<19))
	case LocalPorts:
		return `set the sysctl net.ipv4.ip_local_port_range="10000 65535", or find the program that holds the ports with 'ss -tuanp'`
	case Memory:
		return "free some memory, or raise MemoryMax in checkd's unit and the sysctls net.ipv4.tcp_mem and net.ipv4.udp_mem"
	case Processes:
		return "raise TasksMax and LimitNPROC in checkd's unit, or lower max_programs"
	}
	return ""
}

// readNumberFromFile returns the number that follows the key in a file of /proc or /sys, or with
// an empty key the file's first number. It returns 0 if there is none.
func readNumberFromFile(path, key string) int {
	text, _ := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if rest, found := strings.CutPrefix(line, key); found {
			n, _ := strconv.Atoi(strings.TrimSpace(rest))
			return n
		}
	}
	return 0
}
