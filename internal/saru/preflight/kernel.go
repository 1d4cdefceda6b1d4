package preflight

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"saru/internal/config"
	"saru/internal/kernel/capability"
	"saru/internal/kernel/claimfilter"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/nft"
)

// CheckKernel returns a configuration error if the share s needs a feature that this kernel
// lacks. It changes nothing, but must not be polled: it registers nftables hooks as a test,
// and removing a hook makes the kernel drop the packets in all nfqueues.
func CheckKernel(s *settings.Share) error {
	if !s.HasAddresses() {
		return nil
	}
	if err := probeFilterSupport(s.Backend); err != nil {
		return err
	}
	if s.Backend == settings.BackendBPF {
		if err := probeBPF(s); err != nil {
			return err
		}
	}
	if s.Mode.UsesOwnMAC() && s.HasFilter() && !filter.RunsWithoutRelabeler(s) {
		err := forward.Probe()
		if errors.Is(err, os.ErrPermission) {
			err = fmt.Errorf("%w; without CAP_BPF on the host use mode single with one interface, no share.inside and backend auto or nftables", err)
		}
		if err != nil {
			return config.ListenErrorf(err, "share.mode = %q: %w", s.Mode, err)
		}
	}
	if err := probeClaimFilter(s); err != nil {
		return err
	}
	if s.RealServerSide != nil {
		if err := nft.ProbeInside(); err != nil {
			return config.Invalidf("share.inside: %v", err)
		}
	}
	return nil
}

// probeClaimFilter returns a configuration error if the kernel would answer for the addresses on
// the interfaces of an owner that has lost its lease. For addresses on lo, sysctls can prevent that.
func probeClaimFilter(s *settings.Share) error {
	for _, is4 := range []bool{true, false} {
		if s.OwnerNetwork == nil || !slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() == is4 }) {
			continue
		}
		switch err := claimfilter.Probe(is4); {
		case errors.Is(err, claimfilter.ErrNotSupported):
			return config.Invalidf("share.local = %q: %v", settings.LocalOnOwner, err)
		case err != nil:
			return fmt.Errorf("ask the kernel whether it can filter its ARP and neighbour messages: %w", err)
		}
	}
	return nil
}

// probeFilterSupport returns an error of invalid configuration if the kernel or the process's
// privileges cannot support a backend. Any other error means that the answer is unknown.
func probeFilterSupport(backend string) error {
	probe, needs := nft.Probe, "CONFIG_NF_TABLES, its inet and netdev families and CONFIG_NFT_HASH, or share.backend = \"nfqueue\""
	if backend == settings.BackendNfqueue {
		probe, needs = nft.ProbeQueues, "CONFIG_NF_TABLES, its inet and netdev families and CONFIG_NETFILTER_NETLINK_QUEUE"
	}
	err := probe()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, os.ErrPermission):
		return config.Invalidf("%v; run saru as root, or with CAP_NET_ADMIN and CAP_NET_RAW", err)
	case errors.Is(err, nft.ErrNotSupported):
		return config.Invalidf("this kernel cannot fence a share: %v; use one with %s", err, needs)
	}
	return fmt.Errorf("ask the kernel whether it can fence a share: %w", err)
}

// perfmonAdvice says how backend bpf gets CAP_PERFMON.
const perfmonAdvice = "for backend \"bpf\" under systemd, copy examples/saru-bpf.conf to /etc/systemd/system/saru.service.d/"

// probeBPF returns a configuration error if the kernel or the process's privileges do not
// allow the backend bpf.
func probeBPF(s *settings.Share) error {
	err := bpf.Probe(bpf.Options{XDP: s.UsesXDP})
	switch {
	case errors.Is(err, bpf.ErrNeedsPerfmon):
		return config.Invalidf("share.backend = %q: %v; %s, or use backend %q", s.Backend, err, perfmonAdvice, settings.BackendAuto)
	case errors.Is(err, nft.ErrNotSupported):
		return config.Invalidf("share.backend = %q: %v; use %s, or backend %q", s.Backend, err, capability.BPFRequirements, settings.BackendNftables)
	case errors.Is(err, os.ErrPermission):
		return config.Invalidf("share.backend = %q: %v; grant that, or use backend %q", s.Backend, err, settings.BackendAuto)
	}
	return err
}

// requireIPVS returns an error if the share needs IPVS, and the kernel lacks it or has the
// wrong sysctls.
func requireIPVS(s *settings.Share) error {
	if !s.UsesIPVS {
		return nil
	}
	// In mode routed it depends on the services whether sloppy mode does harm.
	if err := requireSloppyModeOff(sysctl.Read); err != nil && !s.Mode.IsRouted() {
		return err
	}
	c, err := ipvs.Dial()
	if errors.Is(err, ipvs.ErrNotSupported) {
		return config.NotReadyf("share.target = \"ipvs\": this kernel has no IPVS; load ip_vs, or use \"local\" if the directors answer themselves")
	}
	if err != nil {
		return fmt.Errorf("ask the kernel for IPVS: %w", err)
	}
	return c.Close()
}

// requireSloppyModeOff refuses a kernel that schedules packets from the middle of a connection. A
// director that does not know the connection yet would give it to another real server, whose
// reset would end it.
func requireSloppyModeOff(readSysctl func(key string) (string, error)) error {
	for _, name := range []string{"sloppy_tcp", "sloppy_sctp"} {
		// If IPVS is not loaded yet, the sysctl is missing, and will start as 0.
		if v, err := readSysctl(sysctl.IPVS + name); err == nil && v != "0" {
			return config.NotReadyf("net.ipv4.vs.%s = %s: a director that takes a share over would move established connections to other real servers; set it to 0", name, v)
		}
	}
	return nil
}
