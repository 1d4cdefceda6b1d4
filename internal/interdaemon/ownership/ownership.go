package ownership

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/base/prefix"
	"saru/partition"
)

const (
	// SettleTime is how long a bucket's owner stays unknown after the bucket moved. It exceeds
	// the time for which a giver usually lingers.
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
	// PlanID identifies Plan, so that later reports can leave the plan out. Plans with the
	// same ID map packets to buckets alike.
	PlanID string         `json:"id,omitempty"`
	Plan   partition.Plan `json:"plan"`
	// ServedBucketsHex is a bitmap in hex of the buckets whose established flows are served under a
	// valid lease. Bucket b is bit b%8 of byte b/8.
	ServedBucketsHex string `json:"serves"`
	// MovingBucketsHex is such a bitmap of the served buckets whose new flows go to another
	// director. It is empty if there are none, and before version 0.4.0.
	MovingBucketsHex string   `json:"moving,omitempty"`
	OtherShares      []Report `json:"others,omitempty"`

	// ProbeSources are the client addresses from which directors send test packets through
	// each other. syncd does not mirror those connections.
	ProbeSources []netip.Addr `json:"probers,omitempty"`

	// RoutedShares are the shares in mode routed. If the director has no other, the fields
	// above are empty.
	RoutedShares []RoutedShare `json:"routed,omitempty"`
}

// NewReport returns the report of a director that serves the buckets in set, of a share with
// the plan p.
func NewReport(p partition.Plan, set partition.Set) *Report {
	return &Report{Plan: p, ServedBucketsHex: hex.EncodeToString(set.AppendBits(nil, p.Buckets))}
}

// SetMovingBuckets notes the served buckets whose new flows go to another director.
func (r *Report) SetMovingBuckets(set partition.Set) {
	if !set.Empty() {
		r.MovingBucketsHex = hex.EncodeToString(set.AppendBits(nil, r.Plan.Buckets))
	}
}

// OmitKnownPlan leaves out the plan if its ID is in the comma-separated list known.
func (r *Report) OmitKnownPlan(known string) {
	if r.PlanID != "" && slices.Contains(strings.Split(known, ","), r.PlanID) {
		r.Plan = partition.Plan{}
	}
}

// An Owner is the director that gets a connection's packets, as seen from this one.
type Owner uint8

// The owner is unknown, this director, or another director.
const (
	OwnerUnknown Owner = iota
	OwnedHere
	OwnedElsewhere
)

// A Tracker keeps saru's latest report of the buckets that this director serves, and answers
// who owns a connection. The zero Tracker knows no owners. It is safe for concurrent use.
type Tracker struct {
	// updateMu is held throughout Update, and is taken before mu.
	updateMu sync.Mutex
	// routed is nil until an address is known to be routed.
	routed atomic.Pointer[routedSet]
	// sameSharesSince is since when saru has reported the same shares without a pause. updateMu
	// guards it.
	sameSharesSince time.Time
	probeSources    addrFilter

	mu     sync.Mutex
	shares []*share
	// shareByVIP finds a share by one of its virtual addresses.
	shareByVIP prefix.Map[*share]
	// lastReportAt is the time of the last report.
	lastReportAt time.Time
}

// A share holds what saru last reported about one group of virtual addresses: how its packets
// map to buckets, and which buckets this director serves.
type share struct {
	// planID is the ID of plan, or "".
	planID string
	plan   partition.Plan
	// planHash is a hash of the plan. It identifies the share, because the addresses of two
	// shares never overlap.
	planHash      string
	divider       *partition.Divider
	servedBuckets partition.Set
	movingBuckets partition.Set
	probeSources  []netip.Addr
	// bucketChangedAt is when each bucket last came, went or was moving, as far as the reports show.
	bucketChangedAt []time.Time

	// prevDivider maps packets to buckets as before the services last changed, or is nil if
	// they never did.
	prevDivider *partition.Divider
	// planChangedAt is when the services last changed.
	planChangedAt time.Time
}

// maxShares bounds the shares in a report; saru has at most 16.
const maxShares = 64

// Update stores saru's report of time now. It retains t's plans, so the caller must
// not change them. A share that is new, or differs in more than its services,
// starts without history. An invalid report changes nothing.
func (tracker *Tracker) Update(now time.Time, t *Report) error {
	if len(t.OtherShares) >= maxShares {
		return fmt.Errorf("ownership: %d shares are more than %d", len(t.OtherShares)+1, maxShares)
	}
	if err := checkRoutedShares(t.RoutedShares); err != nil {
		return err
	}
	tracker.updateMu.Lock()
	defer tracker.updateMu.Unlock()
	// Only Update changes tracker.shares, so it may read them without tracker.mu.
	last := tracker.shares
	reported := make([]*share, 0, 1+len(t.OtherShares))
	for i := range 1 + len(t.OtherShares) {
		one := t
		if i > 0 {
			one = &t.OtherShares[i-1]
		}
		if !one.hasBuckets() {
			continue
		}
		s, err := newShare(one, last)
		if err != nil {
			return err
		}
		reported = append(reported, s)
		tracker.probeSources.add(s.probeSources)
	}
	tracker.addProbeSourcesOf(t.RoutedShares)
	// Reports come four times a second, and usually only their buckets differ.
	same := slices.EqualFunc(reported, last, func(a, b *share) bool { return a.divider == b.divider })
	tracker.updateRouted(now, t.RoutedShares, reported, !same)
	var byVIP prefix.Map[*share]
	if !same {
		for _, s := range slices.Backward(reported) {
			for _, v := range s.divider.VIPs {
				byVIP.Set(v, s)
			}
		}
	}
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	for _, s := range reported {
		s.noteBucketChanges(tracker.previousShare(now, s), now)
	}
	if same {
		for i, s := range reported {
			*last[i] = *s
		}
	} else {
		tracker.shares, tracker.shareByVIP = reported, byVIP
	}
	tracker.lastReportAt = now
	return nil
}

// ExpireReport treats the last report as older than MaxReportAge.
func (tracker *Tracker) ExpireReport() {
	tracker.updateMu.Lock()
	defer tracker.updateMu.Unlock()
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	tracker.lastReportAt = time.Time{}
}

// KnownPlanIDs returns the IDs of the plans in the last report, separated by commas. The next
// request names them, so that saru need not send those plans again.
func (tracker *Tracker) KnownPlanIDs() string {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	var ids []string
	for _, s := range tracker.shares {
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
	s.probeSources = t.ProbeSources
	s.servedBuckets, err = parseBitmap(t.ServedBucketsHex, s.plan.Buckets)
	if err == nil && t.MovingBucketsHex != "" {
		s.movingBuckets, err = parseBitmap(t.MovingBucketsHex, s.plan.Buckets)
	}
	if err != nil {
		return nil, fmt.Errorf("ownership: bitmap: %w", err)
	}
	return s, nil
}

func parseBitmap(text string, buckets int) (partition.Set, error) {
	raw, err := hex.DecodeString(text)
	if err != nil {
		return partition.Set{}, err
	}
	return partition.ParseBits(raw, buckets)
}

// newShareWithPlan makes a share with the reported plan. It reuses a divider from last if it
// can: building one for thousands of services is slow.
func newShareWithPlan(t *Report, last []*share) (*share, error) {
	for _, s := range last {
		if t.PlanID != "" && t.PlanID == s.planID || isSamePlan(s.plan, t.Plan) {
			return &share{planID: t.PlanID, plan: s.plan, planHash: s.planHash, divider: s.divider}, nil
		}
	}
	d, err := partition.NewDivider(t.Plan)
	if err != nil {
		return nil, err
	}
	return &share{planID: t.PlanID, plan: t.Plan, planHash: d.Shape(), divider: d}, nil
}

func isSamePlan(a, b partition.Plan) bool {
	if !slices.Equal(a.VIPs, b.VIPs) || !slices.Equal(a.Services, b.Services) {
		return false
	}
	a.VIPs = nil
	a.Services = nil
	b.VIPs = nil
	b.Services = nil
	return reflect.DeepEqual(a, b)
}

func isSameExceptServices(a, b *partition.Plan) bool {
	return slices.Equal(a.VIPs, b.VIPs) && a.Buckets == b.Buckets && a.Seed == b.Seed && a.Default == b.Default
}

// previousShare returns next as it was last reported, or nil if the share is new or that
// report has expired.
func (tracker *Tracker) previousShare(now time.Time, next *share) *share {
	for _, s := range tracker.shares {
		if (s.planHash == next.planHash || isSameExceptServices(&s.plan, &next.plan)) && now.Sub(tracker.lastReportAt) <= MaxReportAge {
			return s
		}
	}
	return nil
}

// noteBucketChanges notes which buckets are moving, or have come or gone since before.
func (s *share) noteBucketChanges(before *share, now time.Time) {
	if before != nil {
		// The slice can be reused, because before is discarded.
		s.bucketChangedAt = before.bucketChangedAt
		s.notePlanChange(before, now)
	} else {
		s.bucketChangedAt = make([]time.Time, s.divider.Buckets)
	}
	if before != nil && before.servedBuckets == s.servedBuckets && s.movingBuckets.Empty() {
		return
	}
	for b := range s.divider.Buckets {
		if before == nil || before.servedBuckets.Has(b) != s.servedBuckets.Has(b) || s.movingBuckets.Has(b) {
			s.bucketChangedAt[b] = now
		}
	}
}

// notePlanChange records the time if the share's services differ from those in before. Only
// one earlier divider is kept, so the time of an older change is applied to all buckets.
func (s *share) notePlanChange(before *share, now time.Time) {
	s.prevDivider, s.planChangedAt = before.prevDivider, before.planChangedAt
	if s.planHash == before.planHash {
		return
	}
	for b, at := range s.bucketChangedAt {
		if at.Before(s.planChangedAt) {
			s.bucketChangedAt[b] = s.planChangedAt
		}
	}
	s.prevDivider, s.planChangedAt = before.divider, now
}

// OwnerOf returns the owner of the connection k at time now, and a time since which it has
// surely been the owner.
func (tracker *Tracker) OwnerOf(now time.Time, k *conntable.Key) (Owner, time.Time) {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	s := tracker.shareOf(now, k.Virtual.Addr())
	if s == nil {
		return OwnerUnknown, time.Time{}
	}
	d := s.divider.Decide(&partition.Packet{
		Src: k.Client.Addr(), Dst: k.Virtual.Addr(), Proto: k.Protocol, SrcPort: k.Client.Port(), DstPort: k.Virtual.Port(),
	})
	if d.Bucket < 0 || d.Division < 0 || k.Template && s.divider.Divisions[d.Division].Sense&(partition.SrcPort|partition.DstPort) != 0 {
		return OwnerUnknown, time.Time{}
	}
	since := s.bucketChangedAt[d.Bucket]
	if since.Before(s.planChangedAt) && s.prevDivider.DivisionOf(k.Protocol, k.Virtual) != s.divider.Divisions[d.Division] {
		since = s.planChangedAt
	}
	switch {
	case now.Sub(since) < SettleTime:
		return OwnerUnknown, since
	case s.servedBuckets.Has(d.Bucket):
		return OwnedHere, since
	}
	return OwnedElsewhere, since
}

// IsProbe reports whether k is one director's probe of another, which is not mirrored.
// Probes stay in the kernel after saru stops, so even a stale report counts.
func (tracker *Tracker) IsProbe(k *conntable.Key) bool {
	if k.Protocol != partition.TCP || k.Template || !tracker.probeSources.mayContain(k.Client.Addr()) {
		return false
	}
	if s := tracker.routedShareOf(k.Virtual.Addr()); s != nil {
		return slices.Contains(s.ProbeSources, k.Client.Addr())
	}
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	s, _ := tracker.shareByVIP.Get(k.Virtual.Addr())
	return s != nil && slices.Contains(s.probeSources, k.Client.Addr())
}

// shareOf returns the share that has the virtual address, or nil if no current report has one.
func (tracker *Tracker) shareOf(now time.Time, virtual netip.Addr) *share {
	if now.Sub(tracker.lastReportAt) > MaxReportAge {
		return nil
	}
	s, _ := tracker.shareByVIP.Get(virtual)
	return s
}

// ShareCount returns how many shares saru reports at time now.
func (tracker *Tracker) ShareCount(now time.Time) int {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	if now.Sub(tracker.lastReportAt) > MaxReportAge {
		return 0
	}
	if set := tracker.routed.Load(); set != nil {
		return len(tracker.shares) + set.reportedCount
	}
	return len(tracker.shares)
}
