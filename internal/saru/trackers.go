package saru

import "context"

// holdJoinForTrackers gives a new engine the trackers' faults before it runs. It then cannot
// join before each tracker has a result.
func (rs *runningShare) holdJoinForTrackers(ctx context.Context) {
	if !rs.startSettings.IsWitness {
		faults, _ := rs.process.trackers.Faults(rs.share.id)
		rs.engine.SetTrackerFaults(ctx, faults)
	}
}

// followTrackers passes the faults of the share's trackers to the engine, until ctx ends. A
// witness serves no clients, so it runs no trackers.
func (rs *runningShare) followTrackers(ctx context.Context) error {
	if rs.startSettings.IsWitness {
		<-ctx.Done()
		return nil
	}
	// The engine moves all threads to the real-time class as it starts. A fork in that moment
	// could inherit the class.
	select {
	case <-rs.engine.Ready():
		rs.process.trackers.Start()
	case <-ctx.Done():
	}
	for {
		faults, changed := rs.process.trackers.Faults(rs.share.id)
		rs.engine.SetTrackerFaults(ctx, faults)
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}
