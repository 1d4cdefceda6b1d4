package setup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/saru/settings"
)

// This file is for a line of 'saru init' that runs again after an upgrade, as configuration
// management does. The files that it wrote before lack what init has learned since. They must not
// count as files that are in the way. Nothing here depends on what a certain release wrote.

// inputsFileName is the file beside saru.toml that has the digests of init's inputs and of its result.
// They cannot be in saru.toml: directors with different inputs must get equal files, and a digest
// that all users can read would let them guess a password of the old configuration.
const inputsFileName = ".inputs"

// A digestingFiles collects a digest of each file that is read. It ignores the names, because
// that of a pipe may change.
type digestingFiles struct {
	keepalived.Files
	digests map[string]bool
}

func (f digestingFiles) ReadFile(name string) ([]byte, error) {
	text, err := f.Files.ReadFile(name)
	if err == nil {
		f.digests[fmt.Sprintf("%x", sha256.Sum256(text))] = true
	}
	return text, err
}

// digestInputs must give the same result in all releases. So a new flag may count only if it is set.
func (r *Request) digestInputs(sourceDigests map[string]bool) string {
	inputs := []string{
		r.VirtualAddrs.String(), r.Servers.String(), r.PreferredDirectors.String(),
		r.Interface, r.NATGateway, r.ClusterName, r.Mode, r.Target, r.FastPath,
	}
	if r.HasFullNAT {
		inputs = append(inputs, "full_nat")
	}
	if r.PrimaryCheck != "" {
		inputs = append(inputs, "primary_check", r.PrimaryCheck)
	}
	if r.IsSticky {
		inputs = append(inputs, "sticky")
	}
	if len(r.NextHops) > 0 {
		inputs = append(inputs, "next_hops", r.NextHops.String())
	}
	inputs = append(inputs, slices.Sorted(maps.Keys(sourceDigests))...)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(inputs, "\x00"))))
}

func formatInputsRecord(inputsDigest string, files Files) []byte {
	return fmt.Appendf(nil, "%s %s\n", inputsDigest, files.Digest())
}

// readInputsRecord returns nothing for files that were imported, or written by a release up to 0.4.0.
func (c *Command) readInputsRecord() []byte {
	record, _ := input.ReadFile(filepath.Join(c.configDir(), inputsFileName), input.MaxFileSize)
	return record
}

func (c *Command) recordInputs(files Files) {
	record := formatInputsRecord(c.inputsDigest, files)
	if c.DryRun || c.inputsDigest == "" || bytes.Equal(record, c.readInputsRecord()) {
		return
	}
	// The folder may be read-only if it had all files already, and the daemons need no record.
	_ = os.WriteFile(filepath.Join(c.configDir(), inputsFileName), record, privateMode)
}

// findEarlierFiles returns the folder's files, and the reason, if they stay in place of the different
// ones that this version would write. Otherwise it returns nil.
func (c *Command) findEarlierFiles(ctx context.Context, m *Machine, cs *clusterSpec, files Files) (_ Files, reason string) {
	// Files.Write reports a file that cannot be read.
	present, _ := ReadFiles(c.configDir())
	present = present.WithoutKey()
	// Whether servers on the directors need IPVS is init's own choice, which may have changed.
	keepsIPVS := c.Target == "" && len(cs.requestedServices) > 0 && present.usesIPVS()
	if !keepsIPVS {
		// Any other file stays too, with a note.
		maps.DeleteFunc(present, func(name string, _ []byte) bool { return files[name] == nil })
	}
	switch {
	case len(present) < len(files), maps.EqualFunc(present, files, bytes.Equal):
		return nil, ""
	case !keepsIPVS && present.usesIPVS() != files.usesIPVS():
		return nil, ""
	case !c.haveSameRequestedValues(present, files):
		return nil, ""
	}
	if keepsIPVS || files[checkdFileName] != nil {
		conf, err := m.Load(ctx, filepath.Join(c.configDir(), checkdFileName))
		if err != nil || !maps.Equal(listMembers(conf.Services), listMembers(cs.requestedServices)) {
			return nil, ""
		}
	}
	switch record := c.readInputsRecord(); {
	case len(record) == 0:
		return present, "the present files stay, because they have these addresses, directors and servers, although other settings differ"
	case bytes.Equal(record, formatInputsRecord(cs.inputsDigest, present)):
		return present, "the present files stay, because an earlier init wrote or kept them for the same flags and configuration"
	}
	return nil, ""
}

func (f Files) usesIPVS() bool {
	_, shares := f.peekShares()
	return slices.ContainsFunc(shares, func(s settings.ShareSection) bool { return s.TrafficTarget != targetLocal })
}

func (r *Request) haveSameRequestedValues(present, planned Files) bool {
	// Releases up to 0.5.0 kept only the services' TCP ports.
	_, shares := present.peekShares()
	comparesServices := slices.ContainsFunc(shares, func(s settings.ShareSection) bool { return len(s.Services) > 0 })
	return maps.Equal(r.listRequestedValues(present, comparesServices), r.listRequestedValues(planned, comparesServices))
}

// listRequestedValues returns the values of saru.toml that follow from the request in any release.
// It ignores which share has them.
func (r *Request) listRequestedValues(f Files, listsServices bool) map[string]bool {
	values := map[string]bool{}
	add := func(key string, value any) { values[fmt.Sprintln(key, value)] = true }
	cluster, shares := f.WithInterfaceNames().peekShares()
	add("name", cluster.Name)
	add("join", cluster.JoinAddrs)
	for _, t := range peekConversion(f[saruFileName]).trackers {
		if t.IsPrimary && r.PrimaryCheck != "" {
			add("primary_check", t.Command)
		}
	}
	for _, s := range shares {
		for _, text := range s.Addresses {
			address, _, _ := strings.Cut(text, " ")
			if r.isConversion() {
				// Only some modes keep the prefix length.
				address, _, _ = strings.Cut(address, "/")
			}
			add("address", address)
		}
		for _, hop := range s.NextHops {
			add("next_hop", hop)
		}
		if s.Inside != nil {
			add("address", s.Inside.Address)
		}
		if r.Mode != "" || r.IsRouted || !r.isConversion() {
			add("mode", cmp.Or(s.Mode, settings.ModeFlood.String()))
		}
		if !r.isConversion() {
			for _, port := range s.ProbePorts {
				add("port", port)
			}
			for _, text := range s.Services {
				// The daemon reports a text that is no service.
				if v, _ := settings.ParseService(text); listsServices {
					add("service", v)
				} else if !v.IsUDP {
					add("port", v.Port)
				}
			}
		}
		if r.Interface != "" {
			add("interface", s.Interface)
		}
		if len(r.PreferredDirectors) > 0 {
			add("prefer", s.PreferredOwners)
		}
		if r.IsSticky {
			add("sense", s.HashedField)
		}
		add("fast_path", s.FastPath)
		add("full_nat", s.FullNAT)
	}
	return values
}

func listMembers(services []health.Service) map[health.Member]bool {
	members := map[health.Member]bool{}
	for _, service := range services {
		for _, server := range service.Servers {
			members[health.Member{Service: service.ID, Server: server.Addr}] = true
		}
	}
	return members
}
