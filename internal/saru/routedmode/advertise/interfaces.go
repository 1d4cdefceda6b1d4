package advertise

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/saru/settings"
)

// FRR exports only the better of two connected routes to one network, which the metric decides.
// order.go and hostroutes.go have what its versions need besides.
const (
	preferredMetric  = 10
	lastResortMetric = 20
)

var lastResortAddress = address{lifetime: forever, metric: lastResortMetric}

func preferredFor(lifetime time.Duration) address {
	return address{lifetime: lifetime, metric: preferredMetric}
}

// RenewalInterval returns how often Apply is due while the decision stays the same. That is a little
// less than a second, or longer for so many addresses that it would be costly.
func RenewalInterval(addresses int, hold time.Duration) time.Duration {
	return max(900*time.Millisecond, min(time.Duration(addresses)*4*time.Millisecond, hold*3/10))
}

// Interfaces holds the dummy interfaces, which all routed shares of a process have in common.
// They exist while a share is open, and have no address but those of the open shares. The zero
// value is ready, and safe for concurrent use.
type Interfaces struct {
	mu        sync.Mutex
	shareByID map[int]*shareState
	// repeatUntil is when Apply stops repeating the addresses of saru-last: see order.go.
	repeatUntil time.Time
}

// A shareState is what the kernel has for one share, as far as this process knows.
type shareState struct {
	vips []netip.Prefix
	// expiresAt is when the addresses leave saru-fit. It is zero if they are not there.
	expiresAt time.Time
	// hasLastResort and isLocal report that the last Apply has put all of vips there.
	hasLastResort, isLocal bool
	// usesLocalInterface is set by UseLocalInterface.
	usesLocalInterface bool
	// serverAddrs is set by SetServerAddrs.
	serverAddrs []netip.Prefix
	// withheld has the addresses of the last Withhold, and wasWithheld those that the last Apply knew.
	withheld, wasWithheld prefixSet
}

// An Outcome is what the kernel has for a share after a change.
type Outcome struct {
	// ExpiresAt is when the preferred route ends unless it is renewed. It is zero without one.
	ExpiresAt     time.Time
	HasLastResort bool
	// Repairs describes the changes of other programs that were undone.
	Repairs []string
}

// Open creates the interfaces if need be, and takes over what an earlier process has left there
// for the share. If mayRenew, it renews a preferred route once, so that the facts have time to
// come in.
func (in *Interfaces) Open(id int, vips []netip.Prefix, hold time.Duration, mayRenew bool) (Outcome, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.shareByID == nil {
		in.shareByID = map[int]*shareState{}
	}
	s := &shareState{vips: vips}
	in.shareByID[id] = s
	c, err := dialKernel()
	if err != nil {
		return Outcome{}, err
	}
	defer c.Close()
	last, err := readLastResortDevice(c)
	if err != nil {
		return Outcome{}, err
	}
	in.updateRepeatDeadline(&last)
	fit, err := readDevice(c, settings.FitInterface)
	if err != nil {
		return Outcome{}, err
	}
	for _, name := range []string{settings.LocalInterface, settings.IdleInterface} {
		if _, err := readDevice(c, name); err != nil {
			return Outcome{}, err
		}
	}
	for _, p := range vips {
		found, has := fit.addresses[p]
		switch {
		case has && mayRenew:
			s.expiresAt = time.Now().Add(hold)
			err = errors.Join(err, c.setAddress(fit.name, fit.index, p, preferredFor(hold)))
		case has:
			// The kernel rounds the time left up.
			s.expiresAt = time.Now().Add(min(found.lifetime-time.Second, hold))
		}
	}
	return Outcome{ExpiresAt: s.expiresAt, HasLastResort: last.hasAny(vips)}, err
}

// A device is one of the interfaces, as it was found.
type device struct {
	name      string
	index     int
	addresses map[netip.Prefix]address
	// peers has the addresses that are a peer of Placeholder.
	peers prefixSet
	// change describes what was wrong with the interface itself.
	change string
	// isCreated is set for a saru-last that was missing.
	isCreated bool
}

func readDevice(c kernelConn, name string) (d device, err error) {
	d.name = name
	if d.index, d.change, err = ensureDummy(name, name != settings.LocalInterface); err == nil {
		d.addresses, d.peers, err = c.listAddresses(d.index)
	}
	return d, err
}

func (d *device) hasAny(vips []netip.Prefix) bool {
	for _, p := range vips {
		if _, has := d.addresses[p]; has {
			return true
		}
	}
	return false
}

// hasAllPreferred reports whether vips need nothing but a new lifetime.
func (d *device) hasAllPreferred(vips []netip.Prefix) bool {
	return !slices.ContainsFunc(vips, func(p netip.Prefix) bool {
		return d.addresses[p].metric != preferredMetric || d.addresses[p].lifetime == forever
	})
}

// Apply brings the kernel in line with a decision for an open share, whose addresses are now vips.
// It also undoes what other programs have changed. After an error it has done all that it could.
func (in *Interfaces) Apply(id int, vips []netip.Prefix, hold time.Duration, d Decision) (Outcome, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	s := in.shareByID[id]
	c, err := dialKernel()
	if err != nil {
		return Outcome{ExpiresAt: s.expiresAt, HasLastResort: s.hasLastResort}, err
	}
	defer c.Close()
	u := in.newUpdate(c, id, vips)
	// An address is local before a route to it is announced, and until none is. The last resort is
	// there before the preferred route goes.
	if d.Local != Remove {
		u.updateLocal(s, d.Local)
	}
	if d.Preferred == Add || d.LastResort == Add {
		u.updateIdle(s, true)
	}
	hasLastResort := s.hasLastResort
	last, isLastRead := u.readDevice(settings.LastResortInterface)
	if isLastRead {
		hasLastResort = u.updateLastResort(s, &last, d)
		in.updateRepeatDeadline(&last)
		if hasLastResort && time.Now().Before(in.repeatUntil) {
			u.repeatLastResort(&last)
		}
	} else {
		in.repeatUntil = time.Time{}
	}
	u.updatePreferred(s, d.Preferred, hold)
	if isLastRead && s.hasLastResort && !s.expiresAt.IsZero() {
		u.reannounceIPv6Hosts(&last)
	}
	if d.Preferred != Add && d.LastResort != Add {
		u.updateIdle(s, hasLastResort || !s.expiresAt.IsZero())
	}
	if d.Local == Remove {
		u.updateLocal(s, Remove)
	}
	s.vips = vips
	return Outcome{ExpiresAt: s.expiresAt, HasLastResort: hasLastResort, Repairs: u.repairs}, errors.Join(u.errs...)
}

// Withhold makes Apply keep these addresses of an open share off saru-fit. It reports whether the
// list has changed.
func (in *Interfaces) Withhold(id int, vips []netip.Prefix) (hasChanged bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	s := in.shareByID[id]
	old := s.withheld
	s.withheld = prefixSet{}.add(vips)
	return !maps.Equal(old, s.withheld)
}

// Close removes a share's addresses, and the interfaces after the last share.
func (in *Interfaces) Close(id int) error {
	in.mu.Lock()
	delete(in.shareByID, id)
	in.mu.Unlock()
	_, err := in.RemoveUnneeded()
	return err
}

// RemoveUnneeded removes the interfaces, addresses and local routes that no open share needs, and
// returns them.
func (in *Interfaces) RemoveUnneeded() (removed []string, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	c, err := dialKernel()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	u := in.newUpdate(c, 0, nil)
	for _, name := range settings.RouteInterfaces {
		if len(in.shareByID) > 0 {
			if d, ok := u.readDevice(name); ok {
				in.updateRepeatDeadline(&d)
				u.removeAddresses(&d, false)
			}
		} else if deleted, err := deleteDummy(name); u.succeeded(err) && deleted {
			u.removed = append(u.removed, "interface "+name)
		}
	}
	u.updateLocalRoutes(&shareState{}, Remove, nil)
	return u.removed, errors.Join(u.errs...)
}

type prefixSet map[netip.Prefix]bool

func (s prefixSet) add(all []netip.Prefix) prefixSet {
	for _, p := range all {
		s[p] = true
	}
	return s
}

// An update is one pass over the kernel's state for one share.
type update struct {
	conn kernelConn
	vips []netip.Prefix
	// own has the share's addresses, former those of its last update, and others those of the other
	// shares. All three include the broadcast addresses that listLocalPrefixes adds.
	own, former, others prefixSet
	// lifted has the addresses that liftPreferred or Withhold has taken from saru-fit.
	lifted prefixSet

	repairs, removed []string
	errs             []error
}

func (in *Interfaces) newUpdate(c kernelConn, id int, vips []netip.Prefix) *update {
	u := &update{conn: c, vips: vips, own: prefixSet{}.add(listLocalPrefixes(vips)), former: prefixSet{}, others: prefixSet{}, lifted: prefixSet{}}
	for otherID, s := range in.shareByID {
		if otherID == id {
			u.former.add(listLocalPrefixes(s.vips))
		} else {
			u.others.add(listLocalPrefixes(s.vips)).add(s.serverAddrs)
		}
	}
	return u
}

// succeeded records an error, and reports whether there was none.
func (u *update) succeeded(err error) bool {
	if err != nil {
		u.errs = append(u.errs, err)
	}
	return err == nil
}

func (u *update) noteRepair(format string, args ...any) {
	u.repairs = append(u.repairs, fmt.Sprintf(format, args...))
}

func (u *update) readDevice(name string) (d device, ok bool) {
	var err error
	if name == settings.LastResortInterface {
		d, err = readLastResortDevice(u.conn)
	} else {
		d, err = readDevice(u.conn, name)
	}
	if d.change != "" {
		u.noteRepair("%s", d.change)
	}
	return d, u.succeeded(err)
}

// removeAddresses removes the addresses that belong to no share, and the share's own unless keepsOwn.
func (u *update) removeAddresses(d *device, keepsOwn bool) {
	for p := range d.addresses {
		isKept := u.others[p] && !u.own[p] || keepsOwn && u.own[p]
		if isKept || !u.succeeded(u.conn.deleteAddress(d.name, d.index, p)) {
			continue
		}
		if d.peers[p] {
			u.succeeded(u.conn.changePeer(d.name, d.index, p, false))
		}
		u.removed = append(u.removed, fmt.Sprintf("%v on %s", p, d.name))
		if !u.own[p] && !u.former[p] {
			u.noteRepair("%v was added to %s", p, d.name)
		}
	}
}

// setAddress adds or corrects an address. wasThere means that only another program explains a difference.
func (u *update) setAddress(d *device, p netip.Prefix, a address, wasThere bool) bool {
	if !u.succeeded(u.conn.setAddress(d.name, d.index, p, a)) {
		return false
	}
	if found := d.addresses[p]; wasThere && u.former[p] && d.change == "" {
		if found == (address{}) {
			u.noteRepair("%v was removed from %s", p, d.name)
		} else if found.metric != a.metric || (found.lifetime == forever) != (a.lifetime == forever) {
			u.noteRepair("%v was changed on %s", p, d.name)
		}
	}
	return true
}

// updateLastResort reports whether the share has addresses on saru-last afterwards.
func (u *update) updateLastResort(s *shareState, d *device, decision Decision) (has bool) {
	action := decision.LastResort
	u.liftPreferred(d, action)
	isComplete := action == Add
	for _, p := range u.vips {
		// An address that 0.3.0 has left lacks only its peer. It gets that just before a renewal
		// of saru-fit, which covers the gap, and which restores the order for FRR 8.4.
		isDue := d.addresses[p] != lastResortAddress || d.lacksPeer(p) && decision.Preferred == Add
		if action != Add || !isDue {
			continue
		}
		if d.lacksPeer(p) {
			u.replaceByPeer(d, p)
		}
		if !u.setAddress(d, p, lastResortAddress, s.hasLastResort) {
			isComplete = false
		}
	}
	u.removeAddresses(d, action != Remove)
	s.hasLastResort = isComplete
	return isComplete || action != Remove && d.hasAny(u.vips)
}

// removeWithheld takes the withheld addresses from saru-fit, and returns the share's other ones.
func (u *update) removeWithheld(s *shareState, fit *device) (rest []netip.Prefix) {
	maps.Copy(u.lifted, s.wasWithheld)
	s.wasWithheld = s.withheld
	for _, p := range u.vips {
		if !s.withheld[p] {
			rest = append(rest, p)
		} else if _, has := fit.addresses[p]; has {
			u.succeeded(u.conn.deleteAddress(fit.name, fit.index, p))
		}
	}
	return rest
}

func (u *update) updatePreferred(s *shareState, action Action, hold time.Duration) {
	d, ok := u.readDevice(settings.FitInterface)
	if !ok {
		return
	}
	vips := u.removeWithheld(s, &d)
	now := time.Now()
	left := s.expiresAt.Sub(now).Truncate(time.Second)
	switch {
	case action == Add && d.hasAllPreferred(vips) && renewAddresses(d.index, vips, preferredFor(hold)):
		s.expiresAt = now.Add(hold)
	case action == Add:
		for _, p := range vips {
			if u.setAddress(&d, p, preferredFor(hold), left > time.Second && !u.lifted[p]) {
				s.expiresAt = now.Add(hold)
			}
		}
	case action == Leave && now.Before(s.expiresAt):
		for _, p := range vips {
			if found, has := d.addresses[p]; left > time.Second && (!has || found.lifetime > left+2*time.Second) {
				u.setAddress(&d, p, preferredFor(left), !u.lifted[p])
			}
		}
	default:
		// The kernel may be a second late with an expiry.
		s.expiresAt = time.Time{}
	}
	u.removeAddresses(&d, !s.expiresAt.IsZero())
}
