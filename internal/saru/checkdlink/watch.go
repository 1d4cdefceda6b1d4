// Package checkdlink asks this director's checkd whether the real servers are reachable.
//
// What must hold: only a running checkd can degrade the director. One that is absent, dead
// or hanging changes nothing, and its last complaint lapses.
package checkdlink

import (
	"context"
	"time"

	"saru/internal/control"
	"saru/internal/task"
)

const askEvery = time.Second

// Watch asks the checkd at socket until ctx ends. It calls report with each new fault, and
// with "" when the fault is over.
func Watch(ctx context.Context, socket string, report func(fault string)) error {
	client, last := control.NewClient(socket), ""
	for task.NextRound(ctx, askEvery) {
		if fault := ask(ctx, client); fault != last {
			last = fault
			report(fault)
		}
	}
	return nil
}

func ask(ctx context.Context, client *control.Client) (fault string) {
	ctx, cancel := context.WithTimeout(ctx, askEvery)
	defer cancel()
	var status struct {
		Blind string `json:"blind"`
	}
	if client.Get(ctx, "/cluster", &status) != nil || status.Blind == "" {
		return ""
	}
	return "checkd: " + status.Blind
}
