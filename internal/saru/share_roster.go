package saru

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

// This file keeps the list of the nodes that a director expects in the cluster.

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
