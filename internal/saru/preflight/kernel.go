package preflight

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"saru/internal/config"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/nft"
)

// Possible reports, as bad input, a feature that s needs and this kernel lacks. It changes
// nothing, but must not be polled: each nftables hook that it tries empties all nfqueues.
func Possible(s *settings.Share) error {
	if len(s.VIPs) == 0 {
		return nil
	}
	if err := probeFilter(s.Backend); err != nil {
		return err
	}
	if s.Backend == settings.BackendBPF {
		if err := probeBPF(s); err != nil {
			return err
		}
	}
	if s.Mode.UsesOwnMAC() {
		if err := forward.Probe(); err != nil {
			return config.ListenErrorf(err, "share.mode = %q: %w", s.Mode, err)
		}
	}
	if s.Inside != nil {
		if err := nft.ProbeInside(); err != nil {
			return config.Invalidf("share.inside: %v", err)
		}
	}
	return nil
}

// probeFilter returns a config.Bad if the kernel or the process's privileges cannot
// support a backend. After any other error that is unknown.
func probeFilter(backend string) error {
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

// bpfNeeds is what backend bpf needs of the kernel.
const bpfNeeds = "Linux 6.1 or later with CONFIG_DEBUG_INFO_BTF and bpf(2) allowed"

// probeBPF is probeFilter for what backend bpf needs besides nftables.
func probeBPF(s *settings.Share) error {
	err := bpf.Probe(bpf.Options{XDP: s.XDP})
	switch {
	case errors.Is(err, nft.ErrNotSupported):
		return config.Invalidf("share.backend = %q: %v; use %s, or backend %q", s.Backend, err, bpfNeeds, settings.BackendNftables)
	case errors.Is(err, os.ErrPermission):
		return config.Invalidf("share.backend = %q: %v; under systemd, copy examples/saru-bpf.conf to /etc/systemd/system/saru.service.d/", s.Backend, err)
	}
	return err
}

// hasIPVS requires IPVS and the right sysctls, if the share needs them.
func hasIPVS(s *settings.Share) error {
	if !s.IPVS {
		return nil
	}
	if err := notSloppy(ipvsSysctls); err != nil {
		return err
	}
	if err := forwards(s); err != nil {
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

// ipvsSysctls is where IPVS has its settings, of the network namespace.
const ipvsSysctls = "/proc/sys/net/ipv4/vs"

// notSloppy refuses a kernel that schedules packets from the middle of a
// connection: a director that does not know the connection yet would give it
// to another real server, whose reset ends it.
func notSloppy(sysctls string) error {
	for _, name := range []string{"sloppy_tcp", "sloppy_sctp"} {
		// Where IPVS is not there yet, it starts with 0.
		b, err := os.ReadFile(filepath.Join(sysctls, name))
		if v := strings.TrimSpace(string(b)); err == nil && v != "0" {
			return config.NotReadyf("net.ipv4.vs.%s = %s: a director that takes a share over would move established connections to other real servers; set it to 0", name, v)
		}
	}
	return nil
}

// forwards requires IP forwarding under LVS-NAT.
func forwards(s *settings.Share) error {
	if s.Inside == nil {
		return nil
	}
	key := "net/ipv4/ip_forward"
	if s.Inside.Address.Is6() {
		key = "net/ipv6/conf/all/forwarding"
	}
	b, err := os.ReadFile("/proc/sys/" + key)
	if err != nil {
		return fmt.Errorf("share.inside: %w", err)
	}
	if strings.TrimSpace(string(b)) == "0" {
		return config.NotReadyf("share.inside: %s = 0, so the kernel drops real servers' replies; set it to 1", strings.ReplaceAll(key, "/", "."))
	}
	return nil
}
