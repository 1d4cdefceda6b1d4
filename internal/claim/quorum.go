package claim

import (
	"slices"

	"saru/partition"
)

// MaxVoters is the most voters that CountMajority can count.
const MaxVoters = 16

// A Result is the outcome of the acks of one heartbeat.
type Result struct {
	// IsAnswered is set if enough voters have answered to renew the lease.
	IsAnswered bool
	// Keep are the open buckets that may stay open, and Gain the wanted buckets that may be opened.
	Keep, Gain partition.Set
	// Refused are the buckets that the quorum has refused.
	Refused partition.Set
}

// A Quorum counts the votes for a Holder. Two directors can open the same bucket only if it lets them do
// without a common voter.
type Quorum interface {
	// Count returns the outcome of r. ok is false if r must neither open a bucket nor renew the lease now.
	Count(r *Round) (result Result, ok bool)
}

// MajoritySize returns how many of that many voters are a majority.
func MajoritySize(voters int) int { return voters/2 + 1 }

// CountMajority applies rule H5: a bucket needs the grants of a majority of the voters, of which the node
// self may be one.
func CountMajority[ID ~uint64](r *Round, voters []ID, self ID) Result {
	var yes, no tally
	need := MajoritySize(len(voters))
	if r.heartbeat.HasOwnVote && slices.Contains(voters, self) {
		yes.add(r.Claims(), need)
	}
	for i := range r.acks {
		a := &r.acks[i]
		if !slices.Contains(voters, ID(a.From)) {
			continue
		}
		yes.add(a.Granted, need)
		if r.hasRefusal {
			no.add(a.Refused, need)
		}
	}
	granted := yes.countedAtLeast(need)
	return Result{
		IsAnswered: yes.setsAdded >= need,
		Keep:       r.heartbeat.Open.Intersect(granted),
		Gain:       r.heartbeat.Wanted.Intersect(granted),
		Refused:    no.countedAtLeast(len(voters) - need + 1),
	}
}

// A tally counts, for each bucket, the sets that contain it.
type tally struct {
	setsAdded int
	// bucketsByMinCount[i] holds the buckets that were counted more than i times.
	bucketsByMinCount [MaxVoters/2 + 1]partition.Set
}

// add counts the buckets of one more set. No count rises above limit.
func (t *tally) add(s partition.Set, limit int) {
	t.setsAdded++
	for i := min(t.setsAdded, limit) - 1; i > 0; i-- {
		t.bucketsByMinCount[i] = t.bucketsByMinCount[i].Union(t.bucketsByMinCount[i-1].Intersect(s))
	}
	t.bucketsByMinCount[0] = t.bucketsByMinCount[0].Union(s)
}

func (t *tally) countedAtLeast(n int) partition.Set { return t.bucketsByMinCount[n-1] }
