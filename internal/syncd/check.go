package syncd

import (
	"fmt"
	"io"

	"saru/internal/config"
	"saru/internal/inherit"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/internal/tablesize"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// Check prints the settings and the kernel's capabilities. It returns an error if syncd could
// not mirror. It changes nothing, but its query may make the kernel load a module, and it may
// attach the BPF programs for a moment.
func Check(w io.Writer, s *settings.Settings) error {
	place, err := s.LocateInterface()
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "configuration  good: node %s, source %s, at most %d connections\n", s.NodeName(place.Addr), s.KernelSource, s.MirrorLimit)
	inherit.PrintOrigins(w, s.Origins)
	module := checkKernelModule()
	fmt.Fprintf(w, "module         %s\n", yesOrReason(module))
	c, err := ipvs.Dial()
	if err != nil {
		fmt.Fprintf(w, "IPVS           no: %v\n", err)
		return config.NotReadyf("this kernel has no IPVS to mirror: %v; load the module ip_vs", err)
	}
	defer c.Close()
	info, err := c.Info()
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "IPVS           yes, version %d.%d.%d\n", info.Major, info.Minor, info.Patch)
	fmt.Fprintf(w, "table          %s\n", describeTableSize(tablesize.MaxBuckets(info), ipvs.TableGrows()))
	daemons, err := c.Daemons()
	if err != nil {
		return err
	}
	if len(daemons) == 0 {
		fmt.Fprintln(w, "sync threads   none run, so syncd can have them")
	}
	for _, d := range daemons {
		fmt.Fprintf(w, "sync threads   %v on %s, sync ID %d: syncd's own if it runs, else in its way\n", d.Role, d.Interface, d.SyncID)
	}
	if s.KernelSource == source.NameBPF || s.KernelSource == source.NameAuto {
		err := source.CheckBPF(s.KernelSource)
		fmt.Fprintf(w, "BPF            %s\n", yesOrReason(err))
		if s.KernelSource == source.NameBPF {
			return source.ExplainBPFError(err)
		}
	}
	if s.KernelSource == source.NameModule && module != nil {
		return config.NotReadyf("kernel.source = %q: %v; load ip_vs_user_sync, or use %q", s.KernelSource, module, source.NameAuto)
	}
	return nil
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
func describeTableSize(maxBuckets int, grows bool) string {
	size := fmt.Sprintf("%d buckets", maxBuckets)
	switch {
	case maxBuckets == 0:
		return "the kernel resizes it, up to a limit that cannot be read"
	case grows:
		size += " at most"
	}
	if !tablesize.IsSmall(maxBuckets) {
		return size
	}
	return fmt.Sprintf("only %s, and each packet walks one: set 'options ip_vs conn_tab_bits=20' in /etc/modprobe.d/ip_vs.conf, drain, and reload the module", size)
}
