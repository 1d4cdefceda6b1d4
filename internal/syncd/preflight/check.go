// Package preflight checks whether syncd can work on this machine, for 'syncd check' and
// 'saru check'.
package preflight

import (
	"fmt"

	"saru/health"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/interdaemon/families"
	"saru/internal/interdaemon/inherit"
	"saru/internal/kernel/tablesize"
	"saru/internal/netif"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// Check lists the settings and the kernel's capabilities. It returns an error if syncd could
// not mirror. It changes nothing, but its query may make the kernel load a module, and it may
// attach the BPF programs for a moment. Without isThorough it tries only a source that
// kernel.source names, because with "auto" syncd works in any case.
func Check(l *checklist.List, s *settings.Settings, isThorough bool) error {
	place, err := s.LocateInterface()
	if err != nil {
		return err
	}
	l.Detailf("configuration", "good: node %s, source %s, at most %d connections", s.NodeName(place.Addr), s.KernelSource, s.MirrorLimit)
	inherit.ListOrigins(l, s.Origins)
	if s.Legacy != nil {
		// syncd does not wait for that address, which may come only with the carrier.
		if _, err := netif.ResolveName(s.Legacy.Interface); err != nil {
			l.Warnf("legacy", "legacy.interface: %v, so legacy directors are not reached", err)
		}
	}
	var module error
	if isThorough || s.KernelSource == source.NameModule {
		module = checkKernelModule()
		l.Detailf("module", "%s", yesOrReason(module))
	}
	c, err := ipvs.Dial()
	if err != nil {
		l.Detailf("IPVS", "no: %v", err)
		return config.NotReadyf("this kernel has no IPVS to mirror: %w; load the module ip_vs", err)
	}
	defer c.Close()
	info, err := c.Info()
	if err != nil {
		return err
	}
	l.Detailf("IPVS", "yes, version %d.%d.%d", info.Major, info.Minor, info.Patch)
	add, slots := l.Detailf, tablesize.MaxBuckets(info.TableSize)
	if tablesize.IsSmall(slots) {
		add = l.Warnf
	}
	add("table", "%s", describeTableSize(slots, ipvs.TableGrows()))
	daemons, err := c.Daemons()
	if err != nil {
		return err
	}
	if len(daemons) == 0 {
		l.Detailf("sync threads", "none run, so syncd can have them")
	}
	for _, d := range daemons {
		// syncd's own threads use its tap and lo.
		add = l.Notef
		if d.Interface == "syncd0" || d.Interface == "lo" {
			add = l.Detailf
		}
		add("sync threads", "%v on %s, sync ID %d: syncd's own if it runs, else in its way", d.Role, d.Interface, d.SyncID)
	}
	if s.KernelSource == source.NameBPF || s.KernelSource == source.NameAuto && isThorough {
		err := source.CheckBPF(s.KernelSource)
		l.Detailf("BPF", "%s", yesOrReason(err))
		if s.KernelSource == source.NameBPF {
			return source.ExplainBPFError(err)
		}
	}
	if s.KernelSource == source.NameModule && module != nil {
		return config.NotReadyf("kernel.source = %q: %v; load ip_vs_user_sync, or use %q", s.KernelSource, module, source.NameAuto)
	}
	return nil
}

// CheckServers returns an error if a service has a real server of the other address family, and
// syncd would need a sync thread.
func CheckServers(s *settings.Settings, services []health.Service) error {
	err := families.RefuseMixed(services)
	if err == nil || s.KernelSource == source.NameModule || s.KernelSource == source.NameAuto && checkKernelModule() == nil {
		return nil
	}
	return err
}

func yesOrReason(err error) string {
	if err != nil {
		return "no: " + err.Error()
	}
	return "yes"
}

func checkKernelModule() error {
	c, err := usersync.Dial()
	if err != nil {
		return err
	}
	return c.Close()
}

// describeTableSize returns the size of the kernel's table, with a remedy if it is too small.
func describeTableSize(maxSlots int, grows bool) string {
	size := fmt.Sprintf("%d slots", maxSlots)
	switch {
	case maxSlots == 0:
		return "the kernel resizes it, up to a limit that cannot be read"
	case grows:
		size += " at most"
	}
	if !tablesize.IsSmall(maxSlots) {
		return size
	}
	return fmt.Sprintf("the kernel's hash table of connections has only %s, and each packet walks one: %s", size, tablesize.AdviseGrowth(maxSlots))
}
