package forward

// Keep reports whether the Fence was in place, and restores it otherwise.
//
// Deprecated: Use RepairFence.
func (f *Forwarder) Keep() (stood bool, err error) { return f.RepairFence() }
