package reports

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

// ListSharedSettings returns the settings in which a difference between directors is a mistake.
// cfg is that of the last reload, so a change that waits for a restart shows before the
// restart keeps the director out.
func ListSharedSettings(cfg *settings.Config, shareID int, checkdDigest string) []verdict.Setting {
	s := cfg.Share(shareID)
	var shareIDs []int
	for _, o := range cfg.Shares {
		shareIDs = append(shareIDs, o.ID)
	}
	all := []verdict.Setting{
		verdict.NewSetting("cluster.name", s.ClusterName),
		verdict.NewSetting("cluster.voters", formatSet(s.File.Cluster.Voters)),
		verdict.NewSetting("cluster.ping", formatSet(s.PingNodes)),
		verdict.NewSetting("share.id", formatSet(shareIDs)),
		verdict.NewSetting("share.addresses", formatSet(settings.VIPTexts(s.VIPs))),
		verdict.NewModeSetting(s.Mode.String()),
		verdict.NewSetting("share.target", s.File.Share.TrafficTarget),
		verdict.NewSetting("share.sense", s.HashedField.String()),
		verdict.NewSetting("share.method", s.BucketMethod.String()),
		verdict.NewSetting("share.buckets", fmt.Sprint(s.BucketCount)),
		verdict.NewSetting("share.gather", s.Gather.String()),
		verdict.NewSetting("share.services", formatSet(s.Services)),
	}
	// The same line of 'saru init' gave probe_ports up to 0.5.0, and gives services now. A director that
	// runs such a release cannot take the new key, so that difference would have no remedy.
	if len(s.Services) == 0 || len(s.ProbePorts) > 0 {
		all = append(all, verdict.NewSetting("share.probe_ports", formatSet(s.ProbePorts)))
	}
	if checkdDigest != "" {
		all = append(all, verdict.NewOpaqueSetting(verdict.CheckdSettingName, checkdDigest))
	}
	if s.Mode.DealsAddresses() {
		all = append(all, verdict.NewSetting("share.next_hops", formatSet(settings.VIPTexts(s.NextHops))))
	}
	// In mode forward a director may lack the key: the line of 'saru init' that gave it to the others no longer does.
	// If the router still has that MAC, the probes through the router warn.
	if s.AcceptsSharedMAC() {
		all = append(all, verdict.NewSetting("share.mac", s.SharedMAC.String()))
	}
	// In mode routed an empty list means that there is no election, on which the directors must agree too.
	if s.ElectsOwner() || s.Mode.IsRouted() {
		all = append(all, verdict.NewSetting("share.prefer", strings.ToLower(fmt.Sprint(s.OwnerPreference.Order))))
	}
	if s.ElectsOwner() {
		all = append(all, verdict.NewSetting("track.primary", fmt.Sprint(s.FollowsPrimary())))
		// The resources' arguments may differ by machine, and may hold secrets.
		all = append(all, verdict.NewSetting("the number of notify.resources", fmt.Sprint(len(s.Notify.ResourceScripts))))
	}
	// With priorities each director decides on its own failback, as [[share.override]] allows.
	if s.ElectsOwner() && len(s.File.Share.Priorities) == 0 {
		name := "share.failback"
		if !s.UsesIPVS {
			// The same file gives 0.6.0 another default, and that must not stop a rolling upgrade.
			name += " (target local)"
		}
		all = append(all, verdict.NewSetting(name, fmt.Sprint(s.OwnerPreference.Failback)))
	}
	return all
}

// formatSet formats a list in which the order means nothing.
func formatSet[T any](list []T) string {
	texts := make([]string, len(list))
	for i, v := range list {
		texts[i] = strings.ToLower(fmt.Sprint(v))
	}
	slices.Sort(texts)
	return fmt.Sprint(slices.Compact(texts))
}
