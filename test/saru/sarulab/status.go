package main

// This file has the waits for the fields of a director's JSON status. Tests of behaviour use them,
// so that they survive a rewording.

import (
	"encoding/json"
	"slices"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
)

// A statusCondition is a fact that a director's status can show.
type statusCondition func(*api.Status) bool

// await waits until one status of the director meets all the conditions.
func (n *node) await(conditions ...statusCondition) {
	n.Helper()
	for deadline := time.Now().Add(pace.timeout); ; time.Sleep(2 * pace.pollInterval) {
		st, err := n.status()
		unmet := 0
		if err == nil {
			unmet = slices.IndexFunc(conditions, func(holds statusCondition) bool { return !holds(st) })
		}
		if unmet < 0 {
			return
		}
		if time.Now().After(deadline) {
			text, _ := json.Marshal(st)
			n.Fatalf("the status of %s does not meet condition %d (%v):\n%s", n.name, unmet+1, err, text)
		}
	}
}

// awaitHealth waits until a status with that level meets the conditions, and until 'saru health'
// exits with the level.
func (n *node) awaitHealth(level verdict.Level, conditions ...statusCondition) {
	n.Helper()
	n.await(append(slices.Clip(conditions), hasLevel(level))...)
	n.awaitExit("health", int(level), "")
}

func hasLevel(level verdict.Level) statusCondition {
	return func(st *api.Status) bool { return st.ClusterVerdict().Level == level }
}

var isHealthy = hasLevel(verdict.Healthy)

func directorsServe(serving, expected int) statusCondition {
	return func(st *api.Status) bool {
		v := st.ClusterVerdict()
		return v.ServingDirectors == serving && v.ExpectedDirectors == expected
	}
}

// hasProblem holds if the verdict has a problem of that kind on exactly those directors.
func hasProblem(kind string, directors ...string) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == kind && slices.Equal(p.Directors, directors)
		})
	}
}

// staysOutFor holds if the director does not join because the foreign director at addr serves.
func staysOutFor(addr string) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == fault.SourceForeignCluster.String() && slices.Contains(p.About, addr)
		})
	}
}

// listShares returns all shares, also of a status that does not list its own.
func listShares(st *api.Status) []api.ShareSummary {
	return append([]api.ShareSummary{st.ShareSummary()}, st.Shares[min(1, len(st.Shares)):]...)
}

func inShare(id int, holds func(*api.ShareSummary) bool) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(listShares(st), func(s api.ShareSummary) bool { return s.Share.ID == id && holds(&s) })
	}
}

// listServing returns the members that have open buckets.
func listServing(s *api.ShareSummary) []api.MemberStatus {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m api.MemberStatus) bool { return m.OpenBuckets == 0 })
}

// findServingOwner returns the only director that serves a share in mode single, or "".
func findServingOwner(s *api.ShareSummary) string {
	if serving := listServing(s); s.Share.Owner != "" && len(serving) == 1 && serving[0].State != "foreign" {
		return serving[0].Name
	}
	return ""
}

// listStandbys returns the directors that are ready to replace the serving owner.
func listStandbys(s *api.ShareSummary) (names []string) {
	for _, m := range s.Members {
		if findServingOwner(s) != "" && m.Role != "witness" && m.State == "ready" && m.OpenBuckets == 0 {
			names = append(names, m.Name)
		}
	}
	return names
}

// isServedBy holds if share 1 is in mode single, and only that director has it open.
func isServedBy(owner string) statusCondition {
	return inShare(1, func(s *api.ShareSummary) bool { return findServingOwner(s) == owner })
}

// hasStandby holds if that director stands by for share 1.
func hasStandby(name string) statusCondition { return hasStandbyIn(1, name) }

func hasStandbyIn(share int, name string) statusCondition {
	return inShare(share, func(s *api.ShareSummary) bool { return slices.Contains(listStandbys(s), name) })
}

var hasAnyStandby = inShare(1, func(s *api.ShareSummary) bool { return len(listStandbys(s)) > 0 })

// hasElected holds if that director is the first share's owner, even if it does not serve yet.
func hasElected(owner string) statusCondition {
	return func(st *api.Status) bool { return st.Share.Owner == owner }
}

// hasOwnerAndPreference holds if a share has that owner and that list of preferred owners.
func hasOwnerAndPreference(share int, owner string, preferred ...string) statusCondition {
	return inShare(share, func(s *api.ShareSummary) bool {
		return s.Share.Owner == owner && slices.Equal(s.Share.PreferredOwners, preferred)
	})
}

func isPinnedTo(owner string) statusCondition {
	return func(st *api.Status) bool { return st.Share.PinnedOwner == owner }
}

func failsBack(st *api.Status) bool { return st.Share.Failback != nil && *st.Share.Failback }

// answersClients holds if probes are answered through every director that serves, in all shares.
func answersClients(st *api.Status) bool {
	return st.ClusterVerdict().Level != verdict.NotServed && !slices.ContainsFunc(listShares(st), func(s api.ShareSummary) bool {
		serving := listServing(&s)
		return len(serving) == 0 || slices.ContainsFunc(serving, func(m api.MemberStatus) bool {
			return m.ProbeStatus.Result != "answered" || m.ProbeStatus.IsAtFault
		})
	})
}

// usesMode holds if mode auto has chosen that mode.
func usesMode(mode string) statusCondition {
	return func(st *api.Status) bool { return st.Share.Mode == "auto" && st.Share.ModeInUse == mode }
}

// hasAddresses holds if the first share has at least those virtual addresses.
func hasAddresses(vips ...string) statusCondition {
	return func(st *api.Status) bool {
		return !slices.ContainsFunc(vips, func(vip string) bool { return !slices.Contains(st.Share.VIPs, vip) })
	}
}

func hasTracker(name, state string) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.Trackers, func(t api.TrackerStatus) bool { return t.Name == name && t.State == state })
	}
}

func needsRestartFor(key string) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(listShares(st), func(s api.ShareSummary) bool { return slices.Contains(s.RestartKeys, key) })
	}
}

// prefers holds if the first share has that list of preferred owners.
func prefers(owners ...string) statusCondition {
	return func(st *api.Status) bool { return slices.Equal(st.Share.PreferredOwners, owners) }
}

// misses holds if the verdict counts it as a problem that a node is missing in that way.
func misses(label, state string) statusCondition {
	return func(st *api.Status) bool {
		isNode := func(n verdict.MissingNode) bool { return n.Label() == label && n.State == state }
		return slices.ContainsFunc(st.ClusterVerdict().Missing, isNode) && hasProblem(verdict.KindDirectorMissing, label)(st)
	}
}

// failsClientsBy holds if a problem of that kind leaves clients unserved.
func failsClientsBy(kind string) statusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == kind && p.Level == verdict.NotServed
		})
	}
}

func hasMember(share int, name string, holds func(api.MemberStatus) bool) statusCondition {
	return inShare(share, func(s *api.ShareSummary) bool {
		return slices.ContainsFunc(s.Members, func(m api.MemberStatus) bool { return m.Name == name && holds(m) })
	})
}

func hasWeight(share int, name string, weight int) statusCondition {
	return hasMember(share, name, func(m api.MemberStatus) bool { return m.Weight == weight })
}

// isReadyWith holds if that director is ready in a share, and has so many buckets open.
func isReadyWith(share int, name string, buckets int) statusCondition {
	return hasMember(share, name, func(m api.MemberStatus) bool { return m.State == "ready" && m.OpenBuckets == buckets })
}

func hasState(state string) statusCondition {
	return func(st *api.Status) bool { return st.State == state }
}

func isFrozen(st *api.Status) bool { return st.PlannedMovesFrozen }
