package settings

import (
	"cmp"
	"net/netip"
	"sync/atomic"
)

// Live gives the parts of a running share its settings, which change while it runs.
type Live struct {
	// Start has the settings at the start of the share, and never changes.
	Start *Share
	// InForce has the addresses that are in force, and the divisions that were derived from IPVS.
	InForce atomic.Pointer[Share]
	// LoadConfig returns the whole configuration, as of the last reload that the share accepted.
	LoadConfig func() *Config
}

// NewLive returns the settings of a share that starts.
func NewLive(start *Share, loadConfig func() *Config) *Live {
	l := &Live{Start: start, LoadConfig: loadConfig}
	l.InForce.Store(start)
	return l
}

// Load returns the settings that are in force.
func (l *Live) Load() *Share { return l.InForce.Load() }

// VIPs returns the virtual addresses that are in force.
func (l *Live) VIPs() []netip.Prefix { return l.Load().VIPs }

// Reloaded returns the settings of the last reload, including changes that wait for a restart.
func (l *Live) Reloaded() *Share { return cmp.Or(l.LoadConfig().Share(l.Start.ID), l.Start) }

// JoinAddrs returns cluster.join as of the last reload.
func (l *Live) JoinAddrs() []netip.AddrPort { return l.Reloaded().JoinAddrs }
