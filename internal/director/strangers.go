package director

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// strangersKept bounds the strangers that are remembered.
	strangersKept = 16
	// strangerLasts is for how long one that claimed an address is named.
	strangerLasts = 10 * time.Minute
)

// A Stranger is somebody who says that a virtual address is its own, and is no
// director of this cluster: an old keepalived, a wrong address on a server.
type Stranger struct {
	Addr string    `json:"addr"`
	MAC  string    `json:"mac"`
	Last time.Time `json:"last"`

	Director string `json:"director,omitempty"` // that has this MAC, if it is one of this cluster after all
}

// text says what is wrong, and the cure.
func (s Stranger) text() string {
	if s.Director != "" {
		return fmt.Sprintf("%s answers for %s with its own MAC %s: take the address off its interface", s.Director, s.Addr, s.MAC)
	}
	return fmt.Sprintf("%s says that %s is its own, and is no director of this cluster: take the address off it", s.MAC, s.Addr)
}

// strangers remembers them. It is safe for concurrent use.
type strangers struct {
	mu      sync.Mutex
	all     []Stranger
	claims  uint64
	unnamed uint64 // claims of those for whom there was no room
}

// saw notes a claim, and reports whether it is news.
func (s *strangers) saw(addr netip.Addr, mac net.HardwareAddr, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims++
	s.all = slices.DeleteFunc(s.all, func(o Stranger) bool { return now.Sub(o.Last) > strangerLasts })
	for i := range s.all {
		if o := &s.all[i]; o.Addr == addr.String() && o.MAC == mac.String() {
			o.Last = now
			return false
		}
	}
	if len(s.all) == strangersKept {
		s.unnamed++
		return false
	}
	s.all = append(s.all, Stranger{Addr: addr.String(), MAC: mac.String(), Last: now})
	return true
}

// now returns those of late, and how many claims there were ever.
func (s *strangers) now(now time.Time) ([]Stranger, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []Stranger{}
	for _, o := range s.all {
		if now.Sub(o.Last) <= strangerLasts {
			out = append(out, o)
		}
	}
	return out, s.claims
}

// identify notes that a MAC is a director's.
func (s *strangers) identify(mac, director string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.all {
		if s.all[i].MAC == mac {
			s.all[i].Director = director
		}
	}
}

// refused returns how many claims were not named since there was no room.
func (s *strangers) refused() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unnamed
}

// stranger tells the protocol that somebody else claims a virtual address, and
// people once.
func (d *daemon) stranger(addr netip.Addr, mac net.HardwareAddr) {
	d.engine.postNow(d.engine.stranger)
	if !d.strangers.saw(addr, mac, time.Now()) {
		return
	}
	d.log.Warn("somebody else answers for a virtual address", "address", addr, "mac", mac)
	s := Stranger{Addr: addr.String(), MAC: mac.String()}
	d.engine.postNow(func(time.Duration) {
		s.Director = d.engine.directorAt(s.MAC)
		d.strangers.identify(s.MAC, s.Director)
		d.engine.events.note(eventStranger, "%s", s.text())
	})
}

// directorAt returns the director whose frames come from a MAC, or "".
func (e *Engine) directorAt(mac string) string {
	for id, w := range e.ways {
		if e.framed(w) && net.HardwareAddr(w.mac[:]).String() == mac {
			return e.core.Name(id)
		}
	}
	return ""
}
