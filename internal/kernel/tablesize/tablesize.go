// Package tablesize finds out how large the connection table of IPVS can become.
package tablesize

import (
	"fmt"
	"os"

	"saru/internal/kernel/sysctl"
)

// Grows reports whether the kernel resizes the table by itself.
func Grows() bool {
	_, err := os.Stat(sysctl.Path(sysctl.IPVS + "conn_lfactor"))
	return err == nil
}

// MaxBuckets returns the most buckets that the table can have, or 0 if that cannot be read.
// present is the number that IPVS reports now.
// A table that the kernel resizes stops at 2^conn_tab_bits buckets, which is the fixed
// size on older kernels (ip_vs_conn_desired_size in net/netfilter/ipvs/ip_vs_conn.c).
func MaxBuckets(present uint32) int {
	if !Grows() {
		return int(present)
	}
	text, err := os.ReadFile("/sys/module/ip_vs/parameters/conn_tab_bits")
	if err != nil {
		return 0
	}
	var bits uint8
	if _, err := fmt.Sscan(string(text), &bits); err != nil {
		return 0
	}
	return 1 << bits
}

// IsSmall reports whether a result of MaxBuckets is the kernel's default of 4,096 buckets or
// less, which makes long chains under any real load.
func IsSmall(buckets int) bool { return buckets > 0 && buckets <= 1<<12 }
