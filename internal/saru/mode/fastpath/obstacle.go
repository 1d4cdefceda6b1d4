package fastpath

import (
	"errors"
	"fmt"

	"saru/internal/config"
	"saru/internal/kernel/capability"
	kernelpath "saru/internal/kernel/fastpath"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/settings"
)

// An Obstacle says why the fast path does not work, and what to do about it.
type Obstacle struct{ Cause, Remedy string }

// FindConntrackObstacle returns the zero value unless the fast path would break connection tracking.
// That would see gaps in the sequence numbers, and call the following packets invalid (tcp_in_window in
// net/netfilter/nf_conntrack_proto_tcp.c). By default it keeps no state that could break: IPVS discards
// a packet's new entry, and an entry that a reply creates in mid-stream is liberal.
func FindConntrackObstacle() Obstacle {
	if !sysctl.IsOn(sysctl.IPVSConntrack) || sysctl.IsOn("net/netfilter/nf_conntrack_tcp_be_liberal") {
		return Obstacle{}
	}
	return Obstacle{
		Cause:  "with net.ipv4.vs.conntrack = 1, connection tracking would miss packets and call the next ones invalid",
		Remedy: "set net.netfilter.nf_conntrack_tcp_be_liberal to 1, or remove share.fast_path",
	}
}

// DescribeError explains an error of kernelpath.Open.
func DescribeError(err error) Obstacle {
	if errors.Is(err, capability.ErrNoBPF) {
		return Obstacle{Cause: err.Error(), Remedy: "grant CAP_BPF, or remove share.fast_path"}
	}
	return Obstacle{Cause: err.Error(), Remedy: fmt.Sprintf("use %s, or remove share.fast_path", capability.BPFRequirements)}
}

// Check returns an error if the share's fast path cannot work here. saru would start all the
// same, and leave the packets to IPVS.
func Check(s *settings.Share) error {
	if !s.HasFastPath() {
		return nil
	}
	obstacle := FindConntrackObstacle()
	if path, err := kernelpath.Open(kernelpath.Config{}); err != nil {
		obstacle = DescribeError(err)
	} else if err := path.Close(); err != nil {
		return err
	}
	if obstacle.Cause == "" {
		return nil
	}
	return config.Invalidf("share.fast_path = %q: %s; %s", s.FastPath, obstacle.Cause, obstacle.Remedy)
}
