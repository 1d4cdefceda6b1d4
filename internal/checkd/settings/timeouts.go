package settings

import (
	"time"

	"saru/internal/config"
	"saru/ipvs"
)

// MaxTimeout is the longest timeout that each kernel takes: INT_MAX ticks at HZ = 1000
// (ip_vs_set_timeout in net/netfilter/ipvs/ip_vs_ctl.c).
const MaxTimeout = 2_147_483 * time.Second

// Timeouts are those of 'ipvsadm --set'. Zero leaves the kernel's value alone.
type Timeouts struct {
	TCP    config.Duration `toml:"tcp,omitempty"`
	TCPFin config.Duration `toml:"tcp_fin,omitempty"`
	UDP    config.Duration `toml:"udp,omitempty"`
}

func (b *builder) buildTimeouts(f *File) ipvs.Timeouts {
	validate := func(key string, value config.Duration) time.Duration {
		d := value.Std()
		if d < 0 || d > MaxTimeout || d%time.Second != 0 {
			b.Errorf(f.KeyLine(key), "%s = %q: use whole seconds up to %v", key, d, MaxTimeout)
		}
		return d
	}
	return ipvs.Timeouts{
		TCP:    validate("timeouts.tcp", f.Timeouts.TCP),
		TCPFin: validate("timeouts.tcp_fin", f.Timeouts.TCPFin),
		UDP:    validate("timeouts.udp", f.Timeouts.UDP),
	}
}
