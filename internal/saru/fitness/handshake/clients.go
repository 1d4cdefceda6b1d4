package handshake

import (
	"net/netip"
	"time"
)

const (
	maxClientsOfService = 500
	// recentClientTime is for how long a Summary counts a client after its last answer.
	recentClientTime = 5 * time.Minute
)

// A Summary tells 'saru push' whom a change affects.
type Summary struct {
	// CountByAddr counts the recent clients of each virtual address, at its busiest port.
	CountByAddr map[netip.Addr]int `json:"clients"`
	// FailsClients means that some service fails for others than strangers.
	FailsClients bool `json:"fails_clients"`
}

// A clientSet has the addresses that one port has served within serviceMemory.
type clientSet struct {
	// servedAt has Unix seconds, by the hash of the address.
	servedAt map[uint64]int64
	// newcomers counts the added addresses, and decays.
	newcomers float64
}

func (c *clientSet) has(client uint64) bool { return c.servedAt[client] != 0 }

// isPublic reports whether the port serves anybody. Its clients may then never come a second time.
func (c *clientSet) isPublic() bool { return c.newcomers >= minNewcomers }

func (c *clientSet) add(now time.Time, client uint64) {
	if c.servedAt == nil {
		c.servedAt = map[uint64]int64{}
	}
	if !c.has(client) {
		c.newcomers++
	}
	c.servedAt[client] = now.Unix()
}

// sweep forgets the clients that are too old or too many, and counts the recent ones.
func (c *clientSet) sweep(now time.Time) (recent int) {
	for client, at := range c.servedAt {
		age := time.Duration(now.Unix()-at) * time.Second
		if age > serviceMemory || len(c.servedAt) > maxClientsOfService {
			delete(c.servedAt, client)
		} else if age <= recentClientTime {
			recent++
		}
	}
	return recent
}
