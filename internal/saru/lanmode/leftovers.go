package lanmode

import (
	"errors"
	"fmt"
	"slices"

	"saru/internal/kernel/underlay"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/lan"
	"saru/partition/nft"
)

// RemoveLeftovers removes the addresses, programs and tables that an earlier process had on a LAN, and
// that none of the shares needs now.
func RemoveLeftovers(changes *lan.Changes, all []*settings.Share) (removed []string, err error) {
	interfacesByShare := map[int][]string{}
	var filters, forwarders []string
	fences := map[string]bool{}
	programs := map[string]bool{}
	place := func(device string, share int) string { return fmt.Sprint(device, " ", share) }
	for _, s := range all {
		if !s.HasAddresses() || s.HasRoutes() {
			continue
		}
		interfacesByShare[s.ID] = s.LANInterfaces()
		if !s.HasFilter() {
			continue
		}
		filters = append(filters, s.TableName())
		var places []string
		for _, device := range s.Interfaces() {
			places = append(places, place(device, s.ID))
		}
		if s.RealServerSide != nil {
			places = append(places, place(s.RealServerSide.Interface, s.ID))
		}
		for _, at := range places {
			fences[at] = s.Mode.UsesOwnMAC() && !filter.RunsWithoutRelabeler(s)
			programs[at] = s.MayUseBPF()
		}
		if s.Mode.ForwardsFrames() {
			forwarders = append(forwarders, s.TableName())
		}
	}
	addresses, aerr := changes.Tidy()
	oldFences, ferr := forward.Tidy(func(device string, share int) bool { return fences[place(device, share)] })
	oldPrograms, perr := bpf.Tidy(func(device string, share int) bool { return programs[place(device, share)] })
	// Only versions up to 0.5.0 attach late programs.
	oldLate, lerr := bpf.TidyLate(func(string, int) bool { return false })
	tables, terr := nft.Tidy(settings.TablePrefix, filters, forwarders)
	oldUnderlay, uerr := underlay.RemoveLeftovers(interfacesByShare)
	return slices.Concat(addresses, oldFences, oldPrograms, oldLate, oldUnderlay, tables), errors.Join(aerr, ferr, perr, lerr, uerr, terr)
}
