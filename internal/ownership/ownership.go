package ownership

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/prefix"
	"saru/partition"
)

const (
	// SettleTime is how long a bucket's owner is unknown after the bucket moved. It exceeds
	// the time for which two directors serve a moving bucket.
	SettleTime = 5 * time.Second
	// MaxReportAge is the age at which a report expires, because saru may have lost its lease
	// since.
	MaxReportAge = 2 * time.Second
)

// A Report is saru's answer to GET /ownership: the buckets of a share that a director serves.
// The first share's report includes the reports of the other shares that answer.
//
// syncd asks several times a second, and a plan may have thousands of services. So the request
// GET /ownership?known=1f2e,3d4c names the plans that syncd has, and the answer leaves those
// plans empty.
type Report struct {
	// ID identifies Plan. Plans with the same ID divide packets alike.
	ID   string         `json:"id,omitempty"`
	Plan partition.Plan `json:"plan"`
	// Serves is a bitmap in hex of the buckets whose established flows are served under a
	// valid lease. Bucket b is bit b%8 of byte b/8.
	Serves string   `json:"serves"`
	Others []Report `json:"others,omitempty"`

	// Probers are the addresses from which directors probe the share.
	Probers []netip.Addr `json:"probers,omitempty"`
}

// NewReport returns the report of a director that serves set under p.
func NewReport(p partition.Plan, set partition.Set) *Report {
	return &Report{Plan: p, Serves: hex.EncodeToString(set.AppendBits(nil, p.Buckets))}
}

// OmitKnownPlan leaves out the plan if its ID is in the comma-separated list known.
func (t *Report) OmitKnownPlan(known string) {
	if t.ID != "" && slices.Contains(strings.Split(known, ","), t.ID) {
		t.Plan = partition.Plan{}
	}
}

// An Owner is the director that gets a connection's packets, as seen from this one.
type Owner uint8

// The owner is unknown, this director, or another director.
const (
	Unknown Owner = iota
	Here
	Elsewhere
)

// A Feed keeps saru's last report. The zero Feed knows nothing. It is safe for
// concurrent use.
type Feed struct {
	// updateMu is held throughout Update, and is taken before mu.
	updateMu sync.Mutex

	mu     sync.Mutex
	shares []*share
	// byVIP finds a share by one of its virtual addresses.
	byVIP prefix.Map[*share]
	// reportedAt is the time of the last report.
	reportedAt time.Time
}

// A share is one share of the last report.
type share struct {
	// planID is the ID of plan, or "".
	planID string
	plan   partition.Plan
	// shape identifies the share, because the addresses of two shares never overlap.
	shape   string
	divider *partition.Divider
	serves  partition.Set
	probers []netip.Addr
	// changedAt is when this director last gained or lost each bucket, as far as the reports
	// show.
	changedAt []time.Time

	// prevDivider is the divider from before the services last changed, or nil.
	prevDivider *partition.Divider
	// planChangedAt is when the services last changed.
	planChangedAt time.Time
}

// maxShares bounds the shares in a report; saru has at most 16.
const maxShares = 64

// Update stores saru's report of time now. It retains t's plans, so the caller must
// not change them. A share that is new, or differs in more than its services,
// starts without history. An invalid report changes nothing.
func (f *Feed) Update(now time.Time, t *Report) error {
	if len(t.Others) >= maxShares {
		return fmt.Errorf("ownership: %d shares are more than %d", len(t.Others)+1, maxShares)
	}
	f.updateMu.Lock()
	defer f.updateMu.Unlock()
	// Only Update changes f.shares, so it may read them without f.mu.
	last := f.shares
	reported := make([]*share, 0, 1+len(t.Others))
	for i := range 1 + len(t.Others) {
		one := t
		if i > 0 {
			one = &t.Others[i-1]
		}
		s, err := newShare(one, last)
		if err != nil {
			return err
		}
		reported = append(reported, s)
	}
	// Reports come four times a second, and usually only their buckets differ.
	same := slices.EqualFunc(reported, last, func(a, b *share) bool { return a.divider == b.divider })
	var byVIP prefix.Map[*share]
	if !same {
		for _, s := range slices.Backward(reported) {
			for _, v := range s.divider.VIPs {
				byVIP.Set(v, s)
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range reported {
		s.noteBucketChanges(f.previousShare(now, s), now)
	}
	if same {
		for i, s := range reported {
			*last[i] = *s
		}
	} else {
		f.shares, f.byVIP = reported, byVIP
	}
	f.reportedAt = now
	return nil
}

// KnownPlans returns the IDs of the last report's plans, for the next request.
func (f *Feed) KnownPlans() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var ids []string
	for _, s := range f.shares {
		if s.planID != "" {
			ids = append(ids, s.planID)
		}
	}
	return strings.Join(ids, ",")
}

// newShare makes a share from its report.
func newShare(t *Report, last []*share) (*share, error) {
	s, err := newShareWithPlan(t, last)
	if err != nil {
		return nil, fmt.Errorf("ownership: %w", err)
	}
	s.probers = t.Probers
	raw, err := hex.DecodeString(t.Serves)
	if err != nil {
		return nil, fmt.Errorf("ownership: bitmap: %w", err)
	}
	if s.serves, err = partition.ParseBits(raw, s.plan.Buckets); err != nil {
		return nil, fmt.Errorf("ownership: %w", err)
	}
	return s, nil
}

// newShareWithPlan makes a share with the reported plan. It reuses a divider from last if it
// can: building one for thousands of services is slow.
func newShareWithPlan(t *Report, last []*share) (*share, error) {
	for _, s := range last {
		if t.ID != "" && t.ID == s.planID || isSamePlan(s.plan, t.Plan) {
			return &share{planID: t.ID, plan: s.plan, shape: s.shape, divider: s.divider}, nil
		}
	}
	d, err := partition.NewDivider(t.Plan)
	if err != nil {
		return nil, err
	}
	return &share{planID: t.ID, plan: t.Plan, shape: d.Shape(), divider: d}, nil
}

func isSamePlan(a, b partition.Plan) bool {
	if !slices.Equal(a.VIPs, b.VIPs) || !slices.Equal(a.Services, b.Services) {
		return false
	}
	a.VIPs, a.Services, b.VIPs, b.Services = nil, nil, nil, nil
	return reflect.DeepEqual(a, b)
}

func isSameExceptServices(a, b *partition.Plan) bool {
	return slices.Equal(a.VIPs, b.VIPs) && a.Buckets == b.Buckets && a.Seed == b.Seed && a.Default == b.Default
}

// previousShare returns next as it was last reported, or nil if the share is new or that
// report has expired.
func (f *Feed) previousShare(now time.Time, next *share) *share {
	for _, s := range f.shares {
		if (s.shape == next.shape || isSameExceptServices(&s.plan, &next.plan)) && now.Sub(f.reportedAt) <= MaxReportAge {
			return s
		}
	}
	return nil
}

// noteBucketChanges notes which buckets this director has gained or lost since before.
func (s *share) noteBucketChanges(before *share, now time.Time) {
	if before != nil {
		// The slice can be reused, because before is discarded.
		s.changedAt = before.changedAt
		s.notePlanChange(before, now)
	} else {
		s.changedAt = make([]time.Time, s.divider.Buckets)
	}
	if before != nil && before.serves == s.serves {
		return
	}
	for b := range s.divider.Buckets {
		if before == nil || before.serves.Has(b) != s.serves.Has(b) {
			s.changedAt[b] = now
		}
	}
}

// notePlanChange notes a change of the services. Only one earlier divider is kept, so any
// change before the last one counts for all flows.
func (s *share) notePlanChange(before *share, now time.Time) {
	if s.prevDivider, s.planChangedAt = before.prevDivider, before.planChangedAt; s.shape == before.shape {
		return
	}
	for b, at := range s.changedAt {
		if at.Before(s.planChangedAt) {
			s.changedAt[b] = s.planChangedAt
		}
	}
	s.prevDivider, s.planChangedAt = before.divider, now
}

// OwnerOf returns the owner of the connection k at time now, and a time since which it has
// surely been the owner.
func (f *Feed) OwnerOf(now time.Time, k *conntable.Key) (Owner, time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.shareOf(now, k.Virtual.Addr())
	if s == nil {
		return Unknown, time.Time{}
	}
	d := s.divider.Decide(&partition.Packet{
		Src: k.Client.Addr(), Dst: k.Virtual.Addr(), Proto: k.Protocol, SrcPort: k.Client.Port(), DstPort: k.Virtual.Port(),
	})
	if d.Bucket < 0 || d.Division < 0 || k.Template && s.divider.Divisions[d.Division].Sense&(partition.SrcPort|partition.DstPort) != 0 {
		return Unknown, time.Time{}
	}
	since := s.changedAt[d.Bucket]
	if since.Before(s.planChangedAt) && s.prevDivider.DivisionOf(k.Protocol, k.Virtual) != s.divider.Divisions[d.Division] {
		since = s.planChangedAt
	}
	switch {
	case now.Sub(since) < SettleTime:
		return Unknown, since
	case s.serves.Has(d.Bucket):
		return Here, since
	}
	return Elsewhere, since
}

// IsProbe reports whether k is one director's probe of another, which is not mirrored.
// Probes stay in the kernel after saru stops, so even a stale report counts.
func (f *Feed) IsProbe(k *conntable.Key) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s, _ := f.byVIP.Get(k.Virtual.Addr())
	return s != nil && k.Protocol == partition.TCP && !k.Template && slices.Contains(s.probers, k.Client.Addr())
}

// shareOf returns the share that has the virtual address, or nil if no current report has one.
func (f *Feed) shareOf(now time.Time, virtual netip.Addr) *share {
	if now.Sub(f.reportedAt) > MaxReportAge {
		return nil
	}
	s, _ := f.byVIP.Get(virtual)
	return s
}

// ShareCount returns how many shares saru reports at time now.
func (f *Feed) ShareCount(now time.Time) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.Sub(f.reportedAt) > MaxReportAge {
		return 0
	}
	return len(f.shares)
}
