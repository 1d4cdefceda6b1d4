package api

import "saru/internal/saru/verdict"

// ClusterVerdict returns the verdict on the whole cluster.
func (st *Status) ClusterVerdict() *verdict.Verdict {
	if st.Verdict != nil {
		return st.Verdict
	}
	h := st.Health()
	v := &verdict.Verdict{Level: verdict.Level(h.Level), Summary: st.summary() + st.probeSummary(), ServingDirectors: h.ServingDirectors, ExpectedDirectors: h.TotalDirectors}
	for _, line := range st.faultLines() {
		v.Problems = append(v.Problems, verdict.Problem{Level: verdict.Degraded, Effect: "needs attention", Cause: line})
	}
	return v
}
