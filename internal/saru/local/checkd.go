package local

import (
	"context"
	"time"

	"saru/internal/control"
	"saru/internal/saru/fault"
	"saru/internal/task"
)

const checkdPollInterval = time.Second

// WatchCheckd polls the checkd at socket until ctx ends. It reports a fault while checkd
// finds that only this director cannot reach the real servers.
func WatchCheckd(ctx context.Context, socket string, setFault func(context.Context, fault.Fault)) error {
	client, last := control.NewClient(socket), ""
	for task.AwaitNextPeriod(ctx, checkdPollInterval) {
		if message := fetchCheckdFault(ctx, client); message != last {
			last = message
			setFault(ctx, fault.Fault{Source: fault.SourceCheckd, Effect: fault.EffectDegrade, Message: message})
		}
	}
	return nil
}

// fetchCheckdFault returns the message of checkd's fault. It returns "" if checkd has none,
// or does not answer.
func fetchCheckdFault(ctx context.Context, client *control.Client) string {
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
