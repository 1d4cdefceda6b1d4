package health

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
)

// String returns the table like "ipvsadm -L -n", without headings and counters.
// Real servers are sorted as text. Thresholds and tunnel options follow the weight.
func (t Table) String() string {
	var b strings.Builder
	for _, e := range t {
		e.writeIPVSAdmLine(&b)
		var lines []string
		for _, row := range e.Rows {
			if !row.Absent {
				lines = append(lines, row.ipvsadmLine())
			}
		}
		slices.Sort(lines)
		b.WriteString(strings.Join(lines, ""))
	}
	return b.String()
}

func (v *Virtual) writeIPVSAdmLine(b *strings.Builder) {
	fmt.Fprintf(b, "%v %s", v.ID, v.Scheduler)
	printIfSet(b, " (%s)", v.schedulerFlagNames())
	printIfSet(b, " persistent %d", int64(v.Persistent/time.Second))
	if v.Netmask.Is4() {
		fmt.Fprintf(b, " mask %v", v.Netmask)
	} else if v.Netmask.Is6() {
		bits, _ := net.IPMask(v.Netmask.AsSlice()).Size()
		fmt.Fprintf(b, " mask %d", bits)
	}
	printIfSet(b, " pe %s", v.Engine)
	if v.OnePacket {
		b.WriteString(" ops")
	}
	b.WriteByte('\n')
}

func (v *Virtual) schedulerFlagNames() string {
	names := [...]string{"flag-1", "flag-2", "flag-3"}
	if v.Scheduler == "sh" || v.Scheduler == "mh" {
		names[0], names[1] = v.Scheduler+"-fallback", v.Scheduler+"-port"
	}
	var set []string
	for i, name := range names {
		if v.Flags&(1<<i) != 0 {
			set = append(set, name)
		}
	}
	return strings.Join(set, ",")
}

func (r *Real) ipvsadmLine() string {
	b := new(strings.Builder)
	fmt.Fprintf(b, "  -> %-28v %-7v %d", r.Addr, r.Forward, r.Weight)
	printIfSet(b, " upper=%d", r.Upper)
	printIfSet(b, " lower=%d", r.Lower)
	printIfSet(b, " %s", r.Tunnel.Type)
	printIfSet(b, ":%d", r.Tunnel.Port)
	printIfSet(b, "+%s", r.Tunnel.Checksum)
	return b.String() + "\n"
}

func printIfSet[T comparable](b *strings.Builder, format string, value T) {
	var zero T
	if value != zero {
		fmt.Fprintf(b, format, value)
	}
}
