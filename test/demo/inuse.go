package demo

import (
	"context"
	"fmt"

	"saru/internal/control"
	"saru/test/lab"
)

// checkInUse fails unless the daemons' status names the plan's backend and source.
func (r *run) checkInUse(ctx context.Context) error {
	for _, d := range r.lab.Directors {
		if err := r.checkDirector(ctx, r.config(d)); err != nil {
			return fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	return nil
}

func (r *run) checkDirector(ctx context.Context, d director) error {
	var saru status
	if err := control.NewClient(d.saruSocket).Get(ctx, "/status", &saru); err != nil {
		return err
	}
	if err := lab.Backend(d.backend).CheckInUse(saru.Filter.Backend, saru.Filter.XDP); err != nil || r.plan.Sync != SyncSyncd {
		return err
	}
	var syncd struct {
		Source string `json:"source"`
	}
	if err := control.NewClient(d.syncdSocket).Get(ctx, "/status", &syncd); err != nil {
		return err
	}
	r.say("  %s reports backend %s and source %s", d.name, d.backend, syncd.Source)
	return lab.CheckSourceInUse(d.source, syncd.Source)
}
