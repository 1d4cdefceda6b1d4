package fastpath

import (
	"errors"
	"net/netip"
	"time"

	"github.com/mdlayher/netlink"
	route "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// maxKnownNeighbours bounds the MACs that are remembered. Beyond it a change may go unnoticed.
const maxKnownNeighbours = 1 << 16

// A neighbourWatch notices when the kernel gives a neighbour another MAC, as after the failover of
// a real server's address.
type neighbourWatch struct {
	conn *netlink.Conn
	// done is closed when run has returned.
	done chan struct{}
	// macByNeighbour belongs to run. It is needed because the kernel's reports lack the old MAC.
	macByNeighbour map[neighbour][6]byte
}

type neighbour struct {
	ifindex int
	addr    netip.Addr
}

// watchNeighbours calls onChange after each such change in this network namespace, until close.
func watchNeighbours(onChange func()) (*neighbourWatch, error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: unix.RTMGRP_NEIGH})
	if err != nil {
		return nil, err
	}
	w := &neighbourWatch{conn: conn, done: make(chan struct{}), macByNeighbour: map[neighbour][6]byte{}}
	const allInterfaces = 0
	for _, entry := range nl.ListNeighbours(allInterfaces) {
		w.record(unix.RTM_NEWNEIGH, &entry)
	}
	go w.run(onChange)
	return w, nil
}

// run ends at any error but an overrun. The entries' lifetime is then the limit.
func (w *neighbourWatch) run(onChange func()) {
	defer close(w.done)
	for {
		reports, err := w.conn.Receive()
		if errors.Is(err, unix.ENOBUFS) {
			onChange()
		} else if err != nil {
			return
		}
		for _, m := range reports {
			if entry, err := route.NeighDeserialize(m.Data); err == nil && w.record(m.Header.Type, entry) {
				onChange()
			}
		}
	}
}

// record takes note of a report, and returns whether it changes a known MAC.
func (w *neighbourWatch) record(kind netlink.HeaderType, entry *route.Neigh) bool {
	key := neighbour{entry.LinkIndex, nl.AddrOf(entry.IP)}
	if kind == unix.RTM_DELNEIGH {
		delete(w.macByNeighbour, key)
		return false
	}
	// The group also has the entries of bridges, and those that wait for an answer.
	if entry.Family == unix.AF_BRIDGE || len(entry.HardwareAddr) != 6 {
		return false
	}
	if len(w.macByNeighbour) >= maxKnownNeighbours {
		clear(w.macByNeighbour)
	}
	old, isKnown := w.macByNeighbour[key]
	mac := [6]byte(entry.HardwareAddr)
	w.macByNeighbour[key] = mac
	return isKnown && mac != old
}

// close returns when onChange is no longer called.
func (w *neighbourWatch) close() error {
	if err := w.conn.SetReadDeadline(time.Unix(1, 0)); err != nil {
		return err
	}
	<-w.done
	return w.conn.Close()
}
