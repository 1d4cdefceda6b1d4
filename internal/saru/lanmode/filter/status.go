package filter

import "saru/internal/saru/api"

// AddStatus fills in st.Filter from the counters of b.
func AddStatus(st *api.Status, b Backend, hasSeveralLANs bool) {
	if auto, is := b.(*autoBackend); is {
		choice := auto.choice.Load()
		st.Filter.Backend = choice.name
		st.Filter.BackendReason = choice.why
		st.Filter.XDP = choice.usesXDP
	}
	f, err := b.Stats()
	if err != nil {
		st.Filter.ReadError = err.Error()
		return
	}
	o := &st.Filter
	o.AcceptedPackets = f.Accepted
	o.DroppedPackets = f.Dropped()
	o.PacketsDroppedWithoutLease = f.Lapsed
	o.PacketsToOwnMAC = f.Own
	o.BypassingPackets = f.Bypassing
	o.PacketsDroppedWithoutReset = f.Silenced
	o.QueuedPackets = f.Waiting
	o.QueueOverrunPackets = f.Overruns
	o.QueueFlushedPackets = f.Flushed
	o.FloodedBytes = f.Bytes
	o.UnmatchedNATRepliesDropped, o.RateLimitedFragments = f.Leaks, f.Flood
	o.BucketsSuppressingResets, o.IsIntact = f.Settling.Len(), f.Intact
	if hasSeveralLANs {
		// The filter of an interface also sees its VLANs' frames, before their own relabelers do.
		// Those are not misdirected.
		o.PacketsToOwnMAC = 0
	} else if f.OwnSender != nil {
		o.LastSenderToOwnMAC = f.OwnSender.String()
	}
}
