// Package render makes the text of the files for a spec.Cluster. What differs on the other directors
// becomes sections for those, so that all get the same files.
package render

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/interdaemon/families"
	"saru/internal/netif"
	"saru/internal/saru/settings"
)

// Files returns the daemons' files for the folder dir, with this machine's names of the interfaces.
func Files(c spec.Cluster, dir string) (files configdir.Files, err error) {
	files = configdir.Files{configdir.SaruFile: renderSaruTOML(c, filepath.Join(dir, configdir.KeyFile))}
	if c.IsTargetLocal() {
		if c.Source.SyncDaemon.Interface != "" {
			c.Remarkf(spec.InSaruFile, "the IPVS sync daemon is not taken, because the directors answer clients themselves; if another program fills IPVS, use --target ipvs")
		}
		return files, nil
	}
	if files[configdir.SyncdFile], err = renderSyncdTOML(c); err != nil || len(c.Services) == 0 {
		return files, err
	}
	// This is no error, since the module may be installed before the start.
	if err := families.RefuseMixed(c.Services); err != nil {
		c.Taskf(spec.InCheckdFile, "%v", err)
	}
	files[configdir.CheckdFile], err = renderCheckdTOML(c)
	return files, err
}

func renderSaruTOML(c spec.Cluster, key string) []byte {
	t := newTOMLWriter(configdir.SaruFile)
	if needsDropIn(c) {
		t.WriteString(configdir.DropInRequest)
	}
	t.WriteSectionHeader("[cluster]")
	t.WriteKey("name", c.ClusterName)
	t.WriteKey("bind", settings.BindAuto)
	t.WriteKey("join", listJoinEntries(c))
	t.WriteKey("key_file", key)
	t.WriteKey("ping", printable.Strings(c.PingNodes))
	for i, s := range c.Shares {
		if len(c.Shares) == 1 {
			t.WriteSectionHeader("[share]")
		} else {
			t.WriteSectionHeader("[[share]]")
			t.WriteKey("id", i+1)
		}
		renderShare(c, t, s)
		renderNotifySection(c, t, s, configdir.NotifySectionHeader)
		renderOverrides(c, t, s)
	}
	renderTrackers(c, t)
	renderTiming(c, t)
	if !c.IsTargetLocal() {
		daemons := []string{"syncd"}
		if len(c.Services) > 0 {
			daemons = append(daemons, "checkd")
		}
		t.WriteSectionHeader("[control]")
		t.WriteKey("expect", daemons)
		if addrs := listUnmatchedAddrs(c); len(addrs) > 0 {
			t.WriteString("# These have no service, or a service but no share. saru reports any other such address.\n")
			t.WriteList("unmatched", addrs)
		}
	}
	return t.Bytes()
}

func renderTiming(c spec.Cluster, t *configdir.TOMLWriter) {
	needsLease := !c.IsModeRouted() || slices.ContainsFunc(c.Shares, func(s *spec.Share) bool { return len(s.Preferred) > 0 })
	if c.IsModeRouted() && needsLease && !c.IsTargetLocal() && c.Lease == 0 {
		return
	}
	t.WriteSectionHeader("[timing]")
	if c.Lease > 0 && len(c.Source.SilenceTolerances) == 0 {
		t.WriteString("# A silent director keeps its clients and its connections this long. A shorter lease fails over sooner.\n")
		t.WriteKey("lease", c.Lease.String())
	} else if c.Lease > 0 {
		t.WriteString("# A silent owner keeps its share this long, as before. A shorter lease fails over sooner.\n")
		t.WriteKey("lease", c.Lease.String())
	} else if !needsLease {
		t.WriteKey("lease", settings.AdvisedRoutedLease.String())
	}
	if c.IsTargetLocal() {
		// Without IPVS there are no connections to wait for.
		t.WriteKey("delay", "0s")
	} else if !c.HasNoFilter() {
		t.WriteKey("reset_delay", settings.AdvisedTCPResetDelay.String())
	}
}

// inheritanceComment stands in the files of the daemons that control.expect names.
const inheritanceComment = "# The directors and the key are those of saru.toml.\n"

func renderSyncdTOML(c spec.Cluster) ([]byte, error) {
	t := newTOMLWriter(configdir.SyncdFile)
	t.WriteString(inheritanceComment)
	if old := c.Source.SyncDaemon; old.Interface != "" {
		id, err := strconv.ParseUint(cmp.Or(old.ID, "0"), 10, 8)
		if err != nil {
			return nil, config.Invalidf("%s: the sync daemon's ID %q is not a number from 0 to 255", c.ConvertFrom, old.ID)
		}
		t.WriteSectionHeader("[legacy]")
		t.WriteKey("interface", old.Interface)
		t.WriteKey("group", net.JoinHostPort(cmp.Or(old.MulticastGroup, "224.0.0.81"), cmp.Or(old.Port, "8848")))
		t.WriteKey("syncid", id)
		c.Remarkf(spec.InFile(configdir.SyncdFile), "[legacy] exchanges connections with the old directors, without a key; syncd closes it when all run syncd")
	}
	return t.Bytes(), nil
}

func renderCheckdTOML(c spec.Cluster) ([]byte, error) {
	body, err := c.Source.CheckdConfig.EncodeTOML(nil)
	return slices.Concat(newTOMLWriter(configdir.CheckdFile).Bytes(), []byte(inheritanceComment), body), err
}

func newTOMLWriter(name string) *configdir.TOMLWriter {
	t := new(configdir.TOMLWriter)
	fmt.Fprintf(t, "# Made by 'saru init', the same on all directors. 'man %s' lists all keys.\n", name)
	return t
}

// listJoinEntries returns cluster.join.
func listJoinEntries(c spec.Cluster) (all []string) {
	for _, a := range c.Directors {
		if c.Port == 0 {
			all = append(all, a.String())
		} else {
			all = append(all, netip.AddrPortFrom(a, c.Port).String())
		}
	}
	return all
}

// NeedsDropIn reports whether the shares run programs of the old setup, or watch files, that may
// not work in the sandbox of saru.service.
func needsDropIn(c spec.Cluster) bool {
	scriptsNeedIt := func(s *spec.Share) bool {
		return slices.ContainsFunc(s.Scripts, func(r spec.RoleScript) bool {
			words, err := settings.SplitCommandLine(r.Command)
			// Scripts with different users are started by runuser, which needs PAM.
			return err != nil || r.User != commonUser(s.Scripts) || !script.WorksInSandbox(words)
		})
	}
	var forms []*spec.Share
	for _, s := range c.Shares {
		forms = append(forms, s.ListForms()...)
	}
	return slices.ContainsFunc(forms, func(s *spec.Share) bool {
		return len(s.Resources) > 0 || c.ElectsOwner() && scriptsNeedIt(s) ||
			slices.ContainsFunc(s.Trackers, func(t spec.Tracker) bool { return t.NeedsDropIn })
	})
}

// MakePortable returns the portable form of the cluster's files. An interface keeps its name if
// nothing shows that the other directors are in its network. All keep theirs if --interface has
// given a name.
func MakePortable(c spec.Cluster, f configdir.Files) configdir.Files {
	if c.Interface != "" && c.InterfaceNetwork == "" {
		return f
	}
	own := f.ListOwnAddrs()
	networkByDevice := findCommonNetworks(c, own)
	return f.MapInterfaces(func(r settings.InterfaceRef) string {
		if r.Value == c.Interface && c.InterfaceNetwork != "" {
			return c.InterfaceNetwork
		}
		network, isCommon := networkByDevice[r.Value]
		if !isCommon {
			return r.Value
		}
		auto := r
		auto.Value = settings.InterfaceAuto
		// While this interface waits for its address, "auto" must not find another one.
		others := slices.DeleteFunc(slices.Clone(own), func(a netif.Addr) bool { return a.Device == r.Value })
		if auto.Find(own) == r.Value && auto.Find(others) == "" {
			return auto.Value
		}
		return network.String()
	})
}

// findCommonNetworks returns the networks that all directors must be in, because they contain a
// virtual address, another director, a real server or a gateway. It leaves out a network that
// several interfaces have.
func findCommonNetworks(c spec.Cluster, own netif.Addrs) map[string]netip.Prefix {
	hosts := slices.Concat(c.Directors, c.PingNodes)
	for _, s := range c.Shares {
		for _, v := range s.Addrs {
			hosts = append(hosts, v.Addr)
		}
		if s.NATInside != nil {
			hosts = append(hosts, s.NATInside.Addr)
		}
		for _, route := range s.Routes {
			_, rest, _ := strings.Cut(route.Text, "via ")
			gateway, _, _ := strings.Cut(rest, " ")
			if a, err := netip.ParseAddr(gateway); err == nil {
				hosts = append(hosts, a)
			}
		}
	}
	for _, service := range c.Services {
		for _, server := range service.Servers {
			hosts = append(hosts, server.Addr.Addr())
		}
	}
	networks := map[string]netip.Prefix{}
	for _, a := range slices.Backward(own) {
		isCommon := slices.ContainsFunc(hosts, func(host netip.Addr) bool { return host != a.Addr() && a.Contains(host) })
		// syncd.toml has one interface for all directors, whose names for it may differ.
		carriesSync := len(c.Source.Partners) > 0 && a.Device == c.Source.SyncDaemon.Interface && a.Addr().Is4()
		if (isCommon || carriesSync) && !slices.ContainsFunc(own, func(b netif.Addr) bool { return b.Device != a.Device && !b.IsSingleIP() && b.Overlaps(a.Prefix) }) {
			networks[a.Device] = a.Masked()
		}
	}
	return networks
}
