package write

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/base/private"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/settings"
)

// This file is for a line of 'saru init' that runs again after an upgrade, as configuration
// management does. The files that it wrote before lack what init has learned since. They must not
// count as files that are in the way. Nothing here depends on what a certain release wrote.

// InputsFileName is the file beside saru.toml that has the digests of init's inputs and of its result.
// They cannot be in saru.toml: directors with different inputs must get equal files, and a digest
// that all users can read would let them guess a password of the old configuration.
const InputsFileName = configdir.InputsFile

func FormatInputsRecord(inputsDigest string, files configdir.Files) []byte {
	return fmt.Appendf(nil, "%s %s\n", inputsDigest, files.Digest())
}

// readInputsRecord returns nothing for files that were imported, or written by a release up to 0.4.0.
func readInputsRecord(o request.Options) []byte {
	record, _ := input.ReadFile(filepath.Join(o.ConfigDir(), InputsFileName), input.MaxFileSize)
	return record
}

func recordInputs(o request.Options, inputsDigest string, files configdir.Files) {
	record := FormatInputsRecord(inputsDigest, files)
	if o.DryRun || inputsDigest == "" || bytes.Equal(record, readInputsRecord(o)) {
		return
	}
	// The folder may be read-only if it had all files already, and the daemons need no record.
	_ = os.WriteFile(filepath.Join(o.ConfigDir(), InputsFileName), record, private.Mode)
}

// FindEarlierFiles returns the folder's files, and the reason, if they stay in place of the different
// ones that this version would write. Otherwise it returns nil.
func FindEarlierFiles(ctx context.Context, o request.Options, m *machine.Machine, r *request.Request, c spec.Cluster, files configdir.Files) (_ configdir.Files, reason string) {
	// Files.Write reports a file that cannot be read.
	present, _ := configdir.Read(o.ConfigDir())
	present = present.WithoutKey()
	// Whether servers on the directors need IPVS is init's own choice, which may have changed.
	keepsIPVS := r.Target == "" && len(c.Source.Services) > 0 && usesIPVS(present)
	if !keepsIPVS {
		// Any other file stays too, with a note.
		maps.DeleteFunc(present, func(name string, _ []byte) bool { return files[name] == nil })
	}
	switch {
	case len(present) < len(files), maps.EqualFunc(present, files, bytes.Equal):
		return nil, ""
	case !keepsIPVS && usesIPVS(present) != usesIPVS(files):
		return nil, ""
	case !haveSameRequestedValues(r, present, files):
		return nil, ""
	}
	if keepsIPVS || files[configdir.CheckdFile] != nil {
		conf, err := m.Load(ctx, filepath.Join(o.ConfigDir(), configdir.CheckdFile))
		if err != nil || !maps.Equal(listMembers(conf.Services), listMembers(c.Source.Services)) {
			return nil, ""
		}
	}
	switch record := readInputsRecord(o); {
	case len(record) == 0:
		return present, "the present files stay, because they have these addresses, directors and servers, although other settings differ"
	case bytes.Equal(record, FormatInputsRecord(c.InputsDigest, present)):
		return present, "the present files stay, because an earlier init wrote or kept them for the same flags and configuration"
	}
	return nil, ""
}

func usesIPVS(f configdir.Files) bool {
	_, shares := f.PeekShares()
	return slices.ContainsFunc(shares, func(s settings.ShareSection) bool { return s.TrafficTarget != request.TargetLocal })
}

func haveSameRequestedValues(r *request.Request, present, planned configdir.Files) bool {
	// Releases up to 0.5.0 kept only the services' TCP ports.
	_, shares := present.PeekShares()
	comparesServices := slices.ContainsFunc(shares, func(s settings.ShareSection) bool { return len(s.Services) > 0 })
	return maps.Equal(listRequestedValues(r, present, comparesServices), listRequestedValues(r, planned, comparesServices))
}

// listRequestedValues returns the values of saru.toml that follow from the request in any release.
// It ignores which share has them.
func listRequestedValues(r *request.Request, f configdir.Files, listsServices bool) map[string]bool {
	values := map[string]bool{}
	add := func(key string, value any) { values[fmt.Sprintln(key, value)] = true }
	cluster, shares := f.WithInterfaceNames().PeekShares()
	add("name", cluster.Name)
	add("join", cluster.JoinAddrs)
	for _, t := range f.PeekSections().Trackers {
		if t.IsPrimary && r.PrimaryCheck != "" {
			add("primary_check", t.Command)
		}
	}
	for _, s := range shares {
		for _, text := range s.Addresses {
			address, _, _ := strings.Cut(text, " ")
			if r.IsConversion() {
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
		if r.Mode != "" || r.IsRouted || !r.IsConversion() {
			add("mode", s.ChooseMode())
		}
		if !r.IsConversion() {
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
		if r.IsSticky || r.IsNotSticky {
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
