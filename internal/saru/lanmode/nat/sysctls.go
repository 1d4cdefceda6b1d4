// Package nat keeps the sysctls that source translation needs: those of share.full_nat, and the one
// that lets connections return to a director beside the operator's own rules. The rules of full NAT
// are in partition/nft, and syncd mirrors its translations.
package nat

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
	"saru/ipvs"
)

const (
	// keyLiberalTCP turns off the test of TCP's window. A director to which a connection returns still
	// has the old window, and would call all packets invalid (tcp_in_window in nf_conntrack_proto_tcp.c).
	keyLiberalTCP = "net/netfilter/nf_conntrack_tcp_be_liberal"
	// keyTCPTimeout begins the keys of connection tracking's timeouts.
	keyTCPTimeout = "net/netfilter/nf_conntrack_tcp_timeout_"
)

// Sysctls are the settings of full NAT besides those of package forwarding, as a desired.Object.
type Sysctls struct{ sysctl.Claims }

func (*Sysctls) String() string { return "the sysctls of full NAT" }

// Wanted implements desired.Object.
func (s *Sysctls) Wanted() desired.State {
	want := desired.State{sysctl.IPVSConntrack: "1", keyLiberalTCP: "1"}
	// An idle connection must keep its source for as long as IPVS keeps the connection. After a move the
	// kernel cannot follow the window, and may take data for unacknowledged for ever.
	seconds, _ := strconv.Atoi(sysctl.Value(keyTCPTimeout + "established"))
	seconds = max(seconds, int(readIPVSTimeout()/time.Second))
	for _, state := range []string{"established", "unacknowledged", "max_retrans"} {
		want[keyTCPTimeout+state] = strconv.Itoa(seconds)
	}
	return want
}

// readIPVSTimeout returns IPVS's timeout of established TCP connections, or 0 if it cannot be read.
func readIPVSTimeout() time.Duration {
	c, err := ipvs.Dial()
	if err != nil {
		return 0
	}
	defer c.Close()
	timeouts, _ := c.Timeouts() // The next round of repairs asks again.
	return timeouts.TCP
}

// Found implements desired.Object.
func (s *Sysctls) Found() (desired.State, error) { return sysctl.ReadAll(s.Wanted()) }

// Restore implements desired.Object.
func (s *Sysctls) Restore() (err error) {
	want := s.Wanted()
	for _, key := range slices.Sorted(maps.Keys(want)) {
		err = errors.Join(err, s.Set(key, want[key]))
	}
	if err != nil {
		return fmt.Errorf("set %v: %w", s, err)
	}
	return nil
}
