package peer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"saru/conntable"
	"saru/internal/printable"
	"saru/internal/seal"
)

// Directors with different service configurations send a client to different real
// servers, and refuse each other's connections. So each node announces a digest of
// its services, and fetches the list of any peer that differs.
const (
	typeServices    = 4  // a datagram: the digest
	typeGetServices = 22 // a stream's first frame: requests the list
	typeServiceList = 23 // its frames

	servicesEvery = 5 * time.Second
	// servicesPatience is how long two digests may differ before the lists are
	// compared. One node's health checks may be some seconds ahead of the other's.
	servicesPatience = 8 * time.Second
	servicesAgain    = 30 * time.Second // when a list could not be fetched

	maxServiceItems = 16384
	maxServiceText  = 255   // bytes of a name, and of a value
	serviceFrame    = 16384 // bytes after which a frame of the list is sent
	maxDifferences  = 100
)

// A ServiceItem is a service, or one of its real servers, and how it is
// configured. Both texts are for people; two nodes that are configured alike
// have the same.
type ServiceItem struct{ Name, Value string }

// serviceList is a node's service configuration.
type serviceList struct {
	digest uint64
	items  map[string]string
}

// SetServices sets this node's service configuration. If there are more items than
// the protocol carries, the first ones by name count. A repeated call with the same
// items in the same order is cheap.
func (s *Session) SetServices(items []ServiceItem) {
	given := hashItems(items)
	s.mu.Lock()
	same := given == s.servicesGiven
	s.mu.Unlock()
	if same {
		return
	}
	l := newServiceList(items)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.servicesGiven = given
	if l.digest != s.services.digest {
		s.services = l
		s.servicesAt = time.Time{} // announce it now
		for _, p := range s.peers {
			s.compareServicesLocked(p, time.Now())
		}
		s.wake()
	}
}

// PeerMayHaveService reports whether some peer has an item of this name, or has
// services that this node does not know yet.
func (s *Session) PeerMayHaveService(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		list := &p.services.list
		if p.services.digest == s.services.digest {
			list = &s.services
		}
		_, has := list.items[cleanServiceText(name)]
		if has || p.services.digest == 0 || list.digest != p.services.digest || len(list.items) == maxServiceItems {
			return true
		}
	}
	return false
}

var itemsSeed = maphash.MakeSeed()

// hashItems returns a number for items in their order; never 0.
func hashItems(items []ServiceItem) uint64 {
	var h maphash.Hash
	h.SetSeed(itemsSeed)
	for i := range items {
		maphash.WriteComparable(&h, items[i])
	}
	return max(1, h.Sum64())
}

func newServiceList(items []ServiceItem) serviceList {
	l := serviceList{items: map[string]string{}}
	if len(items) > maxServiceItems {
		// Two kernels list the same services in different orders: their hash
		// includes an address in the kernel's memory (ip_vs_svc_hashkey in
		// net/netfilter/ipvs/ip_vs_ctl.c).
		items = slices.SortedFunc(slices.Values(items), func(a, b ServiceItem) int {
			return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Value, b.Value))
		})
	}
	for _, it := range items {
		if len(l.items) < maxServiceItems {
			l.items[cleanServiceText(it.Name)] = cleanServiceText(it.Value)
		}
	}
	h := sha256.New()
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(l.items)) {
		b = appendItem(b[:0], name, l.items[name])
		h.Write(b)
	}
	// 0 is reserved for "not announced".
	l.digest = max(1, binary.BigEndian.Uint64(h.Sum(nil)))
	return l
}

func appendItem(b []byte, name, value string) []byte {
	b = append(append(b, byte(len(name))), name...)
	return append(append(b, byte(len(value))), value...)
}

// cleanServiceText makes s safe for a terminal, and cuts it to maxServiceText.
func cleanServiceText(s string) string {
	return printable.ASCII(s[:min(len(s), maxServiceText)])
}

// A peerServices is our view of a peer's services. It is guarded by Session.mu.
type peerServices struct {
	digest   uint64 // 0: not announced
	list     serviceList
	since    time.Time // since when we differ; zero: we do not
	fetchAt  time.Time // not before
	fetching bool
	drift    []string
	driftOf  [2]uint64 // digests of our list and theirs that drift was made of
}

// announceServices sends the digest if it is due, and returns when it is next.
func (s *Session) announceServices(now time.Time) time.Time {
	s.mu.Lock()
	due, digest := s.servicesAt.Add(servicesEvery), s.services.digest
	if digest == 0 {
		due = time.Time{}
	}
	if digest == 0 || due.After(now) {
		s.mu.Unlock()
		return due
	}
	s.servicesAt = now
	s.mu.Unlock()
	d, _ := s.sealer.Seal(nil, appendServices(nil, s.self, digest))
	s.broadcast([][]byte{d}, true)
	return now.Add(servicesEvery)
}

func appendServices(b []byte, self conntable.NodeID, digest uint64) []byte {
	return binary.BigEndian.AppendUint64(appendHead(b, typeServices, self), digest)
}

// onServices takes a peer's digest.
func (s *Session) onServices(node conntable.NodeID, boot seal.BootID, c *cursor) {
	digest := c.Uint64()
	if c.Failed() || digest == 0 {
		s.drops.count(DropMalformed)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[node]; p != nil && p.boot == boot {
		p.services.digest = digest
		s.compareServicesLocked(p, time.Now())
	}
}

// compareServicesLocked updates the differences between our services and p's.
func (s *Session) compareServicesLocked(p *peerState, now time.Time) {
	v := &p.services
	switch {
	case v.digest == 0 || s.services.digest == 0 || v.digest == s.services.digest:
		v.since, v.drift, v.driftOf = time.Time{}, nil, [2]uint64{}
		return
	case v.since.IsZero():
		v.since = now
	case v.list.digest == v.digest:
		if of := [2]uint64{s.services.digest, v.digest}; v.driftOf != of {
			v.drift, v.driftOf = differences(s.services.items, v.list.items, p.name), of
		}
	}
	s.wake()
}

// differences says how ours and theirs differ, in order, and for people.
func differences(ours, theirs map[string]string, peer string) (out []string) {
	var names []string
	for name, a := range ours {
		if b, there := theirs[name]; !there || a != b {
			names = append(names, name)
		}
	}
	for name := range theirs {
		if _, here := ours[name]; !here {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	more := 0
	for _, name := range names {
		a, here := ours[name]
		b, there := theirs[name]
		var line string
		switch {
		case !there:
			line = fmt.Sprintf("%s: only here", name)
		case !here:
			line = fmt.Sprintf("%s: only on %s", name, peer)
		default:
			line = fmt.Sprintf("%s: %s here, %s on %s", name, a, b, peer)
		}
		if len(out) == maxDifferences {
			more++
			continue
		}
		out = append(out, line)
	}
	if more > 0 {
		out = append(out, fmt.Sprintf("and %d more", more))
	}
	return out
}

// fetchServices fetches the lists of peers that have differed for servicesPatience,
// and returns when it is due again. Usually one node differs from all others; it
// fetches their common list only once.
func (s *Session) fetchServices(ctx context.Context, now time.Time) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		v := &p.services
		if v.since.IsZero() || v.list.digest == v.digest || v.fetching || !p.up(now) {
			continue
		}
		if due := v.since.Add(servicesPatience); due.After(now) {
			next = earlier(next, due)
			continue
		}
		list, coming := s.listLocked(v.digest)
		if list != nil {
			s.listedLocked(p, *list)
			continue
		}
		if v.fetchAt.After(now) {
			next = earlier(next, v.fetchAt)
			continue
		}
		if coming || s.pulls >= maxPulls {
			continue
		}
		v.fetching, v.fetchAt = true, now.Add(servicesAgain)
		s.pulls++
		t := p.target()
		s.group.Go(func() error { s.runFetch(ctx, t); return nil })
	}
	return next
}

// listLocked returns the list with this digest if any peer has sent it. Otherwise
// it reports whether the list is being fetched.
func (s *Session) listLocked(digest uint64) (list *serviceList, coming bool) {
	for _, q := range s.peers {
		if q.services.list.digest == digest {
			return &q.services.list, false
		}
		coming = coming || q.services.fetching && q.services.digest == digest
	}
	return nil, coming
}

func (s *Session) runFetch(ctx context.Context, t pullTarget) {
	list, err := s.getServices(ctx, t)
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wake()
	s.pulls--
	s.pullEndedLocked()
	v := &t.peer.services
	v.fetching = false
	if t.peer.boot != t.boot {
		return
	}
	if err != nil {
		if ctx.Err() == nil {
			s.log.Debug("cannot fetch a peer's services", "peer", t.name, "addr", t.addr, "err", err)
		}
		return
	}
	s.listedLocked(t.peer, list)
}

// listedLocked stores p's list and compares it with ours.
func (s *Session) listedLocked(p *peerState, list serviceList) {
	v := &p.services
	v.list = list
	before := len(v.drift)
	s.compareServicesLocked(p, time.Now())
	if len(v.drift) > 0 && before == 0 {
		s.log.Warn("services differ", "peer", p.name, "differences", len(v.drift), "first", v.drift[0])
	}
}

// getServices asks a peer for its list.
func (s *Session) getServices(ctx context.Context, t pullTarget) (serviceList, error) {
	conn, st, err := s.dial(ctx, t)
	if err != nil {
		return serviceList{}, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	b := appendHead(nil, typeGetServices, s.self)
	if err := st.Write(append(append(b, byte(len(s.cfg.Node))), s.cfg.Node...)); err != nil {
		return serviceList{}, err
	}
	var items []ServiceItem
	for {
		frame, err := st.Read()
		if errors.Is(err, io.EOF) {
			err = errEnd
		}
		if err != nil {
			return serviceList{}, err
		}
		var h head
		c, err := h.parse(frame)
		switch {
		case err != nil:
			return serviceList{}, err
		case h.typ == typeEnd:
			return newServiceList(items), nil
		case h.typ != typeServiceList:
			return serviceList{}, errMalformed
		}
		if items, err = parseItems(&c, items); err != nil {
			return serviceList{}, err
		}
	}
}

// parseItems reads a frame of the list, and appends to items.
func parseItems(c *cursor, items []ServiceItem) ([]ServiceItem, error) {
	for c.Len() > 0 {
		name := c.Prefixed()
		value := c.Prefixed()
		if c.Failed() || len(items) >= maxServiceItems {
			return nil, errMalformed
		}
		items = append(items, ServiceItem{string(name), string(value)})
	}
	return items, nil
}

// sendServices answers a request for the list.
func (s *Session) sendServices(st *seal.Stream) error {
	s.mu.Lock()
	items := s.services.items // never changed, only replaced
	s.mu.Unlock()
	b := appendHead(nil, typeServiceList, s.self)
	for name, value := range items {
		if b = appendItem(b, name, value); len(b) < serviceFrame {
			continue
		}
		if err := st.Write(b); err != nil {
			return err
		}
		b = appendHead(b[:0], typeServiceList, s.self)
	}
	if err := st.Write(b); err != nil {
		return err
	}
	return st.Write(appendHead(nil, typeEnd, s.self))
}
