package conntable

// OwnedCounts counts the connections that a node announced last, in the classes that real
// servers count.
type OwnedCounts struct {
	Active, Inactive, Templates int
}

// CountOwned counts the connections with a version of node. It excludes tombstones, and
// found entries that a sync message created (FlagSync). It reads no entries, only
// the reference counts of a few hundred modes at most.
func (t *Table) CountOwned(node NodeID) OwnedCounts {
	var o OwnedCounts
	for i := range t.shards {
		t.shards[i].owned(node, &o)
	}
	return o
}

func (s *shard) owned(node NodeID, o *OwnedCounts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.modes.values {
		h := &s.modes.values[i]
		m := &h.value
		switch {
		case h.holds == 0 || m.node != node || m.deleted || m.flags&FlagSync != 0:
		case m.flags&FlagTemplate != 0:
			o.Templates += int(h.holds)
		case m.flags&FlagInactive != 0:
			o.Inactive += int(h.holds)
		default:
			o.Active += int(h.holds)
		}
	}
}
