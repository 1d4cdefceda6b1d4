package saru

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/kernel/fastpath"
	"saru/internal/kernel/underlay"
	"saru/internal/saru/preflight"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/lan"
	"saru/partition/nft"
)

// A saru that is killed leaves everything in the kernel: tables, fences, and
// addresses and sysctls for its LANs. The next run may have other shares,
// addresses or interfaces, or another mode. It replaces what it needs itself, and
// removeLeftoverKernelState removes the rest.

// removeLeftoverKernelState removes the tables, programs and addresses of an earlier saru
// process that no share needs now. Call it only after every share has installed its own
// filter, which admits nothing yet. Otherwise removing an old table would let packets in
// unfiltered.
func removeLeftoverKernelState(log *slog.Logger, changes *lan.Changes, routes *advertise.Interfaces, all []*settings.Share) {
	interfacesByShare := map[int][]string{}
	var filters, forwarders, counters []string
	fences := map[string]bool{}
	programs := map[string]bool{}
	latePrograms := map[string]bool{}
	place := func(device string, share int) string { return fmt.Sprint(device, " ", share) }
	serves := false
	for _, s := range all {
		if !s.HasAddresses() {
			continue
		}
		serves = true
		if s.HasRoutes() {
			counters = append(counters, s.TableName())
			continue
		}
		filters = append(filters, s.TableName())
		interfacesByShare[s.ID] = listLANInterfaces(s)
		var places []string
		for _, device := range s.Interfaces() {
			places = append(places, place(device, s.ID))
		}
		if s.RealServerSide != nil {
			places = append(places, place(s.RealServerSide.Interface, s.ID))
		}
		for _, at := range places {
			fences[at] = s.Mode.UsesOwnMAC() && !preflight.RunsWithoutRelabeler(s)
			if s.MayUseBPF() {
				programs[at], latePrograms[at] = !s.Mode.RewritesDestinationMAC(), s.Mode.RewritesDestinationMAC()
			}
		}
		if s.Mode.ForwardsFrames() {
			forwarders = append(forwarders, s.TableName())
		}
	}
	addresses, aerr := changes.Tidy()
	oldFences, ferr := forward.Tidy(func(device string, share int) bool { return fences[place(device, share)] })
	oldPrograms, perr := bpf.Tidy(func(device string, share int) bool { return programs[place(device, share)] })
	oldLate, lerr := bpf.TidyLate(func(device string, share int) bool { return latePrograms[place(device, share)] })
	tables, terr := nft.Tidy(settings.TablePrefix, filters, forwarders)
	oldRoutes, rerr := routes.RemoveUnneeded()
	oldCounters, cerr := advertise.RemoveUnneededCounters(counters)
	oldGuards, gerr := removeUnneededGuards(all)
	oldUnderlay, uerr := underlay.RemoveLeftovers(interfacesByShare)
	if removed := slices.Concat(addresses, oldRoutes, oldCounters, oldGuards, oldFences, oldPrograms, oldLate, oldUnderlay, tables); len(removed) > 0 {
		log.Info("removed kernel state left by an earlier run", "removed", removed)
	}
	// A node that serves nothing may lack nftables, or the privileges to list its tables.
	if err := errors.Join(aerr, rerr, cerr, gerr, ferr, perr, lerr, uerr, terr); err != nil && serves {
		log.Warn("cannot remove kernel state left by an earlier run", "err", err)
	}
}

// removeLeftoverFastPaths must be called before any share attaches its own. Where it fails, the
// programs go on doing as IPVS does, so it does not warn.
func removeLeftoverFastPaths(log *slog.Logger) {
	if removed, _ := fastpath.RemoveLeftovers(); len(removed) > 0 {
		log.Info("removed kernel state left by an earlier run", "removed", removed)
	}
}

// These suffixes mark the state files, which record saru's changes to the machine. An older
// release wrote one file for each LAN of each share.
const (
	stateFileSuffix          = ".lan.json"
	insideLANStateFileSuffix = ".inside.json"
)

// openStateFiles reads the files in which an earlier saru process recorded the addresses and
// sysctls that it changed. The files are in the folder of the control socket, and named after
// it.
func openStateFiles(socket string) (*lan.Changes, error) {
	name := strings.TrimSuffix(socket, ".sock")
	others := []string{filepath.Clean(name + insideLANStateFileSuffix)}
	entries, err := os.ReadDir(filepath.Dir(socket))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("look for state files: %w", err)
	}
	for _, e := range entries {
		suffix, ok := strings.CutPrefix(e.Name(), filepath.Base(socket)+".")
		if ok && (strings.HasSuffix(suffix, stateFileSuffix) || strings.HasSuffix(suffix, insideLANStateFileSuffix)) {
			others = append(others, filepath.Join(filepath.Dir(socket), e.Name()))
		}
	}
	return lan.OpenChanges(filepath.Clean(name+stateFileSuffix), others...)
}
