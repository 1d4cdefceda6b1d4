package sarulab

import (
	"encoding/json"
	"fmt"
	"slices"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/lib/testnet"
)

// A StatusCondition is a fact that a director's status can show.
type StatusCondition func(*api.Status) bool

// Await waits until one status of the director meets all the conditions.
func (n *Node) Await(conditions ...StatusCondition) {
	n.Helper()
	n.AwaitStatus("the conditions hold", conditions...)
}

// AwaitStatus is Await with a description for the failure. It returns the status.
func (n *Node) AwaitStatus(what string, conditions ...StatusCondition) (st *api.Status) {
	n.Helper()
	testnet.Poll(n.T, Pace.Timeout, 2*Pace.PollInterval, n.Name+": "+what, func() (err error) {
		if st, err = n.Status(); err != nil {
			return err
		}
		if unmet := slices.IndexFunc(conditions, func(holds StatusCondition) bool { return !holds(st) }); unmet >= 0 {
			text, _ := json.Marshal(st)
			return fmt.Errorf("condition %d is not met:\n%s", unmet+1, text)
		}
		return nil
	})
	return st
}

// AwaitShare waits until the share in the director's status satisfies f.
func (n *Node) AwaitShare(what string, f func(*api.ShareStatus) bool) {
	n.Helper()
	n.AwaitStatus(what, func(st *api.Status) bool { return f(&st.Share) })
}

// AwaitHealth waits until a status with that level meets the conditions, and until 'saru health'
// exits with the level.
func (n *Node) AwaitHealth(level verdict.Level, conditions ...StatusCondition) {
	n.Helper()
	n.Await(append(slices.Clip(conditions), HasLevel(level))...)
	n.AwaitExit("health", int(level), "")
}

func HasLevel(level verdict.Level) StatusCondition {
	return func(st *api.Status) bool { return st.ClusterVerdict().Level == level }
}

var IsHealthy = HasLevel(verdict.Healthy)

func DirectorsServe(serving, expected int) StatusCondition {
	return func(st *api.Status) bool {
		v := st.ClusterVerdict()
		return v.ServingDirectors == serving && v.ExpectedDirectors == expected
	}
}

// HasProblem holds if the verdict has a problem of that kind on exactly those directors.
func HasProblem(kind string, directors ...string) StatusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == kind && slices.Equal(p.Directors, directors)
		})
	}
}

// StaysOutFor holds if the director does not join because the foreign director at addr serves.
func StaysOutFor(addr string) StatusCondition {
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

func InShare(id int, holds func(*api.ShareSummary) bool) StatusCondition {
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

// IsServedBy holds if share 1 is in mode single, and only that director has it open.
func IsServedBy(owner string) StatusCondition {
	return InShare(1, func(s *api.ShareSummary) bool { return findServingOwner(s) == owner })
}

// HasStandby holds if that director stands by for share 1.
func HasStandby(name string) StatusCondition { return HasStandbyIn(1, name) }

func HasStandbyIn(share int, name string) StatusCondition {
	return InShare(share, func(s *api.ShareSummary) bool { return slices.Contains(listStandbys(s), name) })
}

var HasAnyStandby = InShare(1, func(s *api.ShareSummary) bool { return len(listStandbys(s)) > 0 })

// HasElected holds if that director is the first share's owner, even if it does not serve yet.
func HasElected(owner string) StatusCondition {
	return func(st *api.Status) bool { return st.Share.Owner == owner }
}

// HasOwnerAndPreference holds if a share has that owner and that list of preferred owners.
func HasOwnerAndPreference(share int, owner string, preferred ...string) StatusCondition {
	return InShare(share, func(s *api.ShareSummary) bool {
		return s.Share.Owner == owner && slices.Equal(s.Share.PreferredOwners, preferred)
	})
}

func IsPinnedTo(owner string) StatusCondition {
	return func(st *api.Status) bool { return st.Share.PinnedOwner == owner }
}

func FailsBack(st *api.Status) bool { return st.Share.Failback != nil && *st.Share.Failback }

// AnswersClients holds if probes are answered through every director that serves, in all shares.
func AnswersClients(st *api.Status) bool {
	return st.ClusterVerdict().Level != verdict.NotServed && !slices.ContainsFunc(listShares(st), func(s api.ShareSummary) bool {
		serving := listServing(&s)
		return len(serving) == 0 || slices.ContainsFunc(serving, func(m api.MemberStatus) bool {
			return m.ProbeStatus.Result != "answered" || m.ProbeStatus.IsAtFault
		})
	})
}

// HasAddresses holds if the first share has at least those virtual addresses.
func HasAddresses(vips ...string) StatusCondition {
	return func(st *api.Status) bool {
		return !slices.ContainsFunc(vips, func(vip string) bool { return !slices.Contains(st.Share.VIPs, vip) })
	}
}

func HasTracker(name, state string) StatusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.Trackers, func(t api.TrackerStatus) bool { return t.Name == name && t.State == state })
	}
}

func NeedsRestartFor(key string) StatusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(listShares(st), func(s api.ShareSummary) bool { return slices.Contains(s.RestartKeys, key) })
	}
}

// Prefers holds if the first share has that list of preferred owners.
func Prefers(owners ...string) StatusCondition {
	return func(st *api.Status) bool { return slices.Equal(st.Share.PreferredOwners, owners) }
}

// Misses holds if the verdict counts it as a problem that a node is missing in that way.
func Misses(label, state string) StatusCondition {
	return func(st *api.Status) bool {
		isNode := func(n verdict.MissingNode) bool { return n.Label() == label && n.State == state }
		return slices.ContainsFunc(st.ClusterVerdict().Missing, isNode) && HasProblem(verdict.KindDirectorMissing, label)(st)
	}
}

// FailsClientsBy holds if a problem of that kind leaves clients unserved.
func FailsClientsBy(kind string) StatusCondition {
	return func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool {
			return p.Kind == kind && p.Level == verdict.NotServed
		})
	}
}

func HasMember(share int, name string, holds func(api.MemberStatus) bool) StatusCondition {
	return InShare(share, func(s *api.ShareSummary) bool {
		return slices.ContainsFunc(s.Members, func(m api.MemberStatus) bool { return m.Name == name && holds(m) })
	})
}

func HasWeight(share int, name string, weight int) StatusCondition {
	return HasMember(share, name, func(m api.MemberStatus) bool { return m.Weight == weight })
}

// IsReadyWith holds if that director is ready in a share, and has so many buckets open.
func IsReadyWith(share int, name string, buckets int) StatusCondition {
	return HasMember(share, name, func(m api.MemberStatus) bool { return m.State == "ready" && m.OpenBuckets == buckets })
}

func HasState(state string) StatusCondition {
	return func(st *api.Status) bool { return st.State == state }
}

func IsFrozen(st *api.Status) bool { return st.PlannedMovesFrozen }

func HasAllBuckets(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets }
