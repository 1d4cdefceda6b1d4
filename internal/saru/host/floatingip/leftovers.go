package floatingip

import (
	"cmp"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/iproute"
	"saru/internal/kernel/nl"
	"saru/internal/saru/settings"
)

// A keepalived that is killed runs no script, and leaves its addresses, routes, rules and IPVS
// services in the kernel. The guide's hand-over relies on that. Clients use those leftovers until a
// director has the share, and then they become saru's own.

// vrrpPIDFile belongs to keepalived's VRRP process, which removes it at an orderly stop. The main
// process's file proves nothing, since systemd may remove it.
const vrrpPIDFile = "/run/vrrp.pid"

// A VRRPState is the state of keepalived's VRRP process on this machine.
type VRRPState int

// These are the states.
const (
	VRRPAbsent VRRPState = iota
	VRRPRunning
	VRRPKilled
)

// ReadVRRPState looks for the process of the PID file.
func ReadVRRPState() VRRPState {
	// A missing file has no number either.
	text, _ := os.ReadFile(vrrpPIDFile)
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	switch {
	case err != nil || pid <= 0:
		return VRRPAbsent
	case errors.Is(unix.Kill(pid, 0), unix.ESRCH):
		return VRRPKilled
	}
	return VRRPRunning
}

// FindLeftovers returns the addresses of a share that a killed keepalived has left on their interfaces.
// After an error it finds none, and they count as the operator's.
func FindLeftovers(s *settings.Share) (found []iproute.Address) {
	// The backend nfqueue cannot rebuild its table at the adoption.
	if s.OwnerNetwork == nil || s.Backend == settings.BackendNfqueue || ReadVRRPState() != VRRPKilled {
		return nil
	}
	conn, err := nl.Dial()
	if err != nil {
		return nil
	}
	defer conn.Close()
	addedBySaru := AddedAddrs(s.File.Control.Socket)
	for _, a := range s.OwnerNetwork.Addresses {
		addr := a.Prefix.Addr()
		if !addedBySaru[addr] && listAddrs(conn, a.Device)[addr].IsValid() {
			found = append(found, a)
		}
	}
	// saru has the real servers' gateway on lo, so Adopt will remove this copy.
	if in := s.RealServerSide; in != nil && len(found) > 0 {
		if present, has := listAddrs(conn, in.Interface)[in.GatewayAddr]; has {
			found = append(found, iproute.Address{Prefix: present.Prefix, Device: in.Interface})
		}
	}
	return found
}

// ListOwnAddrs returns the addresses that saru has added, or will adopt for s.
func ListOwnAddrs(s *settings.Share) map[netip.Addr]bool {
	isOwn := AddedAddrs(s.File.Control.Socket)
	for _, a := range FindLeftovers(s) {
		isOwn[a.Prefix.Addr()] = true
	}
	return isOwn
}

// Adopt makes the leftovers saru's, with the share's routes and rules. So they stay only if this
// director is the owner.
func (k *Keeper) Adopt(leftovers []iproute.Address) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	err := k.Registry.adopt(leftovers)
	for _, e := range k.Settings().OwnerNetwork.Entries() {
		err = cmp.Or(err, iproute.DeleteKeepalivedCopy(new(netlink.Handle), e))
	}
	k.updateLocked()
	return err
}

func (r *Registry) adopt(addrs []iproute.Address) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	wasAdded := setOf(r.added)
	var older []iproute.Entry
	for _, a := range addrs {
		if !wasAdded[describe(a)] {
			older = append(older, a)
		}
	}
	r.added = slices.Concat(older, r.added)
	return storeEntries(r.file, r.added)
}
