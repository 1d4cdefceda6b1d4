package core

import "time"

// An endpoint's record states that a DNS name has, or no longer has, an address. Its value is
// the name's ID, a byte that is 1 while the endpoint is present, and the endpoint's text.
// Package names has the rules for writing these records.
const (
	// kindEndpoint is below kindOrder, so these records go only to directors with the same
	// configuration. An older checkd that does not know this kind cannot load a configuration
	// with resolve=, and so never receives one.
	kindEndpoint = 0

	dnsNameIDSize = 8

	// maxEndpointsPerName bounds the records of one name, those of withdrawn endpoints included.
	maxEndpointsPerName = 1 << 14

	// withdrawnEndpointRetention is how long the record of an address that has left a DNS name
	// is kept. A director that is absent for longer may bring the address back, until dns.hold
	// removes it again.
	withdrawnEndpointRetention = time.Hour
)

// endpointSets has the endpoints of each DNS name of the configuration, by the name's ID.
type endpointSets struct {
	byNameID map[string]endpointSet
	onChange func()
}

// An endpointSet has the keys of one name's records, and whether each endpoint is present.
type endpointSet map[Key]bool

func dnsNameID(name string) string {
	id := recordKey(kindEndpoint, name).ID
	return string(id[:dnsNameIDSize])
}

func newEndpointRecord(id, endpoint string, present bool, now time.Time) record {
	return record{Key: recordKey(kindEndpoint, id+endpoint), value: id + string([]byte{packFlags(present)}) + endpoint, writtenAt: now}
}

func (r *record) isWithdrawnEndpoint() bool {
	return r.Kind == kindEndpoint && len(r.value) > dnsNameIDSize && r.value[dnsNameIDSize] == 0
}

// SetDNSNames sets the DNS names whose addresses the directors share, and deletes the records of
// all other names. changed is called when a name gains or loses an endpoint. It must not call
// the Core.
func (c *Core) SetDNSNames(names []string, changed func()) {
	old := c.endpoints.byNameID
	c.endpoints = endpointSets{map[string]endpointSet{}, changed}
	for _, name := range names {
		id := dnsNameID(name)
		c.endpoints.byNameID[id] = old[id]
		if old[id] == nil {
			c.endpoints.byNameID[id] = endpointSet{}
		}
	}
	for id, set := range old {
		for key := range set {
			if r := c.store.records[key]; r != nil && c.endpoints.byNameID[id] == nil {
				c.store.remove(r)
			}
		}
	}
}

func (c *Core) applyEndpointRecord(r *record) bool {
	if len(r.value) <= dnsNameIDSize {
		return false
	}
	id, present := r.value[:dnsNameIDSize], !r.isWithdrawnEndpoint()
	set := c.endpoints.byNameID[id]
	was, known := set[r.Key]
	lacksRoom := !known && len(set) >= maxEndpointsPerName
	if set == nil || lacksRoom || r.Key != recordKey(kindEndpoint, id+r.value[dnsNameIDSize+1:]) {
		return false
	}
	set[r.Key] = present
	if present != was {
		c.endpoints.onChange()
	}
	return true
}

// Endpoints returns the present endpoints of a name, and when each was last confirmed.
func (c *Core) Endpoints(name string) map[string]time.Time {
	set, all := c.endpoints.byNameID[dnsNameID(name)], map[string]time.Time{}
	for key, present := range set {
		// The record may have expired.
		if r := c.store.records[key]; r == nil {
			delete(set, key)
		} else if present {
			all[r.value[dnsNameIDSize+1:]] = r.writtenAt
		}
	}
	return all
}

// WriteEndpoints confirms and withdraws endpoints of a name on all directors. If there is no
// room for a new endpoint it withdraws none, or the name would end up without servers.
func (c *Core) WriteEndpoints(name string, confirm, withdraw []string, now time.Time) {
	id, isFull := dnsNameID(name), false
	for _, endpoint := range confirm {
		r := newEndpointRecord(id, endpoint, true, now)
		isFull = !c.writeRecord(r.Key, r.value, now) || isFull
	}
	if isFull {
		return
	}
	for _, endpoint := range withdraw {
		r := newEndpointRecord(id, endpoint, false, now)
		c.writeRecord(r.Key, r.value, now)
	}
}

// RestoreEndpoints adds the addresses that this director knew for a DNS name before, such as
// those in its state file. Their records lose against any that a director has written. They
// are not sent at once: the peers pull them when the checksums differ.
func (c *Core) RestoreEndpoints(name string, endpoints []string, now time.Time) {
	for _, endpoint := range endpoints {
		if r := newEndpointRecord(dnsNameID(name), endpoint, true, now); c.store.records[r.Key] == nil {
			c.storeRecord(r)
		}
	}
}
