package local

import (
	"context"
	"time"

	"saru/internal/control"
	"saru/internal/task"
)

const checkdPollInterval = time.Second

// WatchCheckd asks the checkd at socket until ctx ends. It calls report with each new fault, and
// with "" when the fault is over.
func WatchCheckd(ctx context.Context, socket string, report func(fault string)) error {
	client, last := control.NewClient(socket), ""
	for task.NextRound(ctx, checkdPollInterval) {
		if fault := fetchCheckdFault(ctx, client); fault != last {
			last = fault
			report(fault)
		}
	}
	return nil
}

func fetchCheckdFault(ctx context.Context, client *control.Client) (fault string) {
	ctx, cancel := context.WithTimeout(ctx, checkdPollInterval)
	defer cancel()
	var status struct {
		Blind string `json:"blind"`
	}
	if client.Get(ctx, "/cluster", &status) != nil || status.Blind == "" {
		return ""
	}
	return "checkd: " + status.Blind
}
