package director

import (
	"context"
	"slices"
	"time"

	"saru/internal/task"
	"saru/membership"
)

// unfloodedFor is for how long no frame may come to the shared MAC until people are told.
const unfloodedFor = 5 * time.Second

const unflooded = "other directors are heard by datagrams, and none of their frames to the shared MAC comes here: " +
	"the switch does not flood them, nor clients' packets. Let it flood frames to unknown addresses, or use share.mode = \"forward\""

// watchFlooding tells of a switch that floods to no director. One that hears no frames
// while another does gives its share away; where none does, nobody would say anything.
func (d *daemon) watchFlooding(ctx context.Context) error {
	since := time.Now()
	for task.Pause(ctx, time.Second) {
		deaf := false
		if d.engine.ask(ctx, func(now time.Duration) { deaf = d.engine.hearsDatagramsOnly(now) }) != nil {
			return nil // only when ctx ended
		}
		says := ""
		switch {
		case !deaf:
			since = time.Now()
		case time.Since(since) >= unfloodedFor:
			says = unflooded
		}
		d.lanTrouble("flooding", says)
	}
	return nil
}

// hearsDatagramsOnly reports whether there are other directors, and no frame for all came
// lately. Frames to this director's own MAC do not count: they need no flooding.
func (e *Engine) hearsDatagramsOnly(now time.Duration) bool {
	return now-e.flooded >= e.config.Lease && slices.ContainsFunc(e.core.Snapshot(now).Members[1:], func(m membership.MemberInfo) bool {
		return m.Heard && m.Role != "witness"
	})
}
