package checkd

import (
	"testing"

	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/eventlog"
	"saru/test/released"
)

func TestReleasedFields(t *testing.T) {
	var all []string
	for name, v := range map[string]any{
		"status": api.Status{}, "explain": api.Explanation{}, "reload": api.Configuration{}, "selection": api.Selection{},
		"event": eventlog.Event{}, "cluster": cluster.Status{}, "state file": savedState{},
	} {
		all = append(all, released.JSONFields(t, name, v)...)
	}
	for _, kind := range []string{kindCheck, kindService, kindOperator} {
		all = append(all, "event.kind = "+kind)
	}
	for _, state := range []string{api.Up, api.Down, api.Drained, api.Unchecked, api.Fallback, api.Leaving} {
		all = append(all, "status.services[].servers[].state = "+state)
	}
	released.CheckOffered(t, "fields", all)
}

func TestReleasedRoutes(t *testing.T) {
	released.CheckRoutes(t, "routes", (&daemon{events: new(eventLogger)}).routes())
}
