package saru

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

// This file states what a director expects of the cluster: which nodes, with which daemons and
// which settings.

// expectListedNodes makes the share expect the other nodes of cluster.join in s.
func (sh *share) expectListedNodes(s *settings.Share) {
	var addrs []string
	for _, at := range s.JoinAddrs {
		if at.Addr() != s.BindAddr.Addr() {
			addrs = append(addrs, at.Addr().String())
		}
	}
	sh.rosterMu.Lock()
	defer sh.rosterMu.Unlock()
	sh.roster.SetListed(addrs)
}

// findMissingNodes returns the expected nodes that are not heard. peers lists the other members.
func (sh *share) findMissingNodes(peers []verdict.Member, rejectedPeers []fault.RejectedPeer) []verdict.MissingNode {
	var rejected []string
	for _, p := range rejectedPeers {
		rejected = append(rejected, p.SourceAddr)
	}
	sh.rosterMu.Lock()
	defer sh.rosterMu.Unlock()
	return sh.roster.FindMissing(time.Now(), peers, rejected)
}

// isForgotten reports whether m is absent, and the operator has removed it.
func (sh *share) isForgotten(m api.MemberStatus) bool {
	sh.rosterMu.Lock()
	defer sh.rosterMu.Unlock()
	return (m.State == "left" || m.State == "unreachable") && !sh.roster.IsExpected(m.Name, m.Addr)
}

// forgetNode answers POST /forget.
func (sh *share) forgetNode(w http.ResponseWriter, r *http.Request, events *eventlog.Log) {
	var node api.ForgetRequest
	if !decodeBody(w, r, &node) {
		return
	}
	sh.rosterMu.Lock()
	sh.roster.Forget(node.Name, node.Addr)
	sh.rosterMu.Unlock()
	sh.log.Info("a node is no longer expected", "name", node.Name, "addr", node.Addr)
	events.Add(eventlog.Event{
		Kind: eventlog.KindOperatorCommand, Node: fmt.Sprintf("%.80s", cmp.Or(node.Name, node.Addr)),
		Text: fmt.Sprintf("%.80q is no longer expected", strings.TrimSpace(node.Name+" "+node.Addr)),
	})
	writeResult(w, struct{}{}, nil)
}

// listExpectedDaemons names the other daemons that belong on this director.
func (rs *runningShare) listExpectedDaemons() (names []string) {
	if rs.syncdMonitor.IsExpected() {
		names = append(names, "syncd")
	}
	if rs.checkdMonitor.IsExpected() {
		names = append(names, "checkd")
	}
	return names
}

// listSharedSettings returns the settings in which a difference between directors is a mistake.
// They are those of the last reload, so a change that waits for a restart shows before the
// restart keeps the director out.
func (rs *runningShare) listSharedSettings() []verdict.Setting {
	cfg := rs.share.acceptedConfig.Load()
	s := cfg.Share(rs.share.id)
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
		verdict.NewSetting("share.mode", s.Mode.String()),
		verdict.NewSetting("share.target", s.File.Share.TrafficTarget),
		verdict.NewSetting("share.sense", s.HashedField.String()),
		verdict.NewSetting("share.method", s.BucketMethod.String()),
		verdict.NewSetting("share.buckets", fmt.Sprint(s.BucketCount)),
		verdict.NewSetting("share.gather", s.Gather.String()),
		verdict.NewSetting("share.probe_ports", formatSet(s.ProbePorts)),
	}
	if digest := rs.checkdMonitor.ConfigDigest(); digest != "" {
		all = append(all, verdict.NewOpaqueSetting(verdict.CheckdSettingName, digest))
	}
	if s.Mode.UsesSharedMAC() {
		all = append(all, verdict.NewSetting("share.mac", s.SharedMAC.String()))
	}
	// In mode routed an empty list means that there is no election, on which the directors must agree too.
	if s.ElectsOwner() || s.Mode.IsRouted() {
		all = append(all, verdict.NewSetting("share.prefer", strings.ToLower(fmt.Sprint(s.OwnerPreference.Order))))
	}
	if s.ElectsOwner() {
		// The resources' arguments may differ by machine, and may hold secrets.
		all = append(all, verdict.NewSetting("the number of notify.resources", fmt.Sprint(len(s.Notify.ResourceScripts))))
	}
	// With priorities each director decides on its own failback, as [[share.override]] allows.
	if s.ElectsOwner() && len(s.File.Share.Priorities) == 0 {
		all = append(all, verdict.NewSetting("share.failback", fmt.Sprint(s.OwnerPreference.Failback)))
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
