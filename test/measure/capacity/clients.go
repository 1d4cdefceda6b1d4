package capacity

import (
	"encoding/binary"
	"net/netip"

	"saru/partition"
)

const (
	// A client's address is its connection's number within 100.64.0.0/10.
	clientNetwork = 100<<24 | 64<<16
	clientMask    = 1<<22 - 1

	firstClientPort, clientPorts = 1024, 64000
)

// A clientPlan has the clients' ports for each active director. Connections go to the directors in
// turn, so the measured one has those whose number is a multiple of the plan's length.
type clientPlan [][]uint16

// planClients gives each port to the director that directorOf returns for it.
func planClients(directors int, directorOf func(port uint16) int) clientPlan {
	plan := make(clientPlan, directors)
	for i := range clientPorts {
		port := uint16(firstClientPort + i)
		director := directorOf(port)
		plan[director] = append(plan[director], port)
	}
	return plan
}

// planClientsInTurn is for a router, which may send any flow to any director.
func planClientsInTurn(directors int) clientPlan {
	return planClients(directors, func(port uint16) int { return int(port) % directors })
}

// planClientsByBucket is for saru's default division, which depends on the client's port alone.
// owners has each bucket's director.
func planClientsByBucket(directors int, division *partition.Plan, owners []int) clientPlan {
	service := netip.AddrPortFrom(vip, servicePort)
	return planClients(directors, func(port uint16) int {
		return owners[division.Bucket(division.Default, netip.AddrPortFrom(clientAddr(0), port), service)]
	})
}

// clientOf returns the address and port of a connection.
func (p clientPlan) clientOf(conn uint32) netip.AddrPort {
	directors := uint32(len(p))
	ports := p[conn%directors]
	return netip.AddrPortFrom(clientAddr(conn), ports[conn/directors%uint32(len(ports))])
}

// isMeasured reports whether a connection is the measured director's.
func (p clientPlan) isMeasured(conn uint32) bool { return conn%uint32(len(p)) == 0 }

func clientAddr(conn uint32) netip.Addr {
	var a [4]byte
	binary.BigEndian.PutUint32(a[:], clientNetwork|conn&clientMask)
	return netip.AddrFrom4(a)
}

// connOf returns the number of a client's connection. ok is false for any other address.
func connOf(addr [4]byte) (conn uint32, ok bool) {
	n := binary.BigEndian.Uint32(addr[:])
	return n & clientMask, n&^clientMask == clientNetwork
}
