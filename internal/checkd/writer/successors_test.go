package writer

import (
	"fmt"
	"testing"

	"saru/health"
)

func TestOnlyServersInUseAwaitTheirSuccessors(t *testing.T) {
	const old = "listen='10.0.0.1:80'; servers='10.1.0.1-2'"
	for hasOnePrimary, want := range map[bool]string{false: "[10.1.0.1:80]", true: "[]"} {
		h, now := newModelHost(), epoch
		w := New(h)
		writeAndAudit(t, w, entryInState(t, stateWithFailed(2), old), &now)
		next := healthyEntry(t, "listen='10.0.0.1:80'; servers='10.1.0.3'")
		next.Quorate, next.HasOnePrimary = false, hasOnePrimary
		next.Rows[0].Weight, next.Rows[0].Reason = 0, health.Unchecked
		have, _ := w.Service(next.ID)
		var kept []string
		for _, row := range keepPredecessors(&have, next).Rows {
			if row.Reason == health.Adopted {
				kept = append(kept, row.Addr.String())
			}
		}
		if got := fmt.Sprint(kept); got != want {
			t.Errorf("with one primary %t: %s stay, want %s", hasOnePrimary, got, want)
		}
	}
}

func TestFallbackLosesItsConnectionsOnlyOnRequest(t *testing.T) {
	for key, want := range map[string]string{
		"": "[]", "end_connections=true": "[10.1.0.1:80 10.1.0.9:80]", "end_connections=true; forward='nat'": "[10.1.0.1:80 10.1.0.9:80]",
	} {
		h, now := newModelHost(), epoch
		h.activeConns = 1
		w, keys := New(h), "listen='10.0.0.1:80'; servers='10.1.0.1'; fallback='10.1.0.9';"+key
		for _, st := range []*health.State{stateWithFailed(), stateWithFailed(1), stateWithFailed()} {
			writeAndAudit(t, w, entryInState(t, st, keys), &now)
		}
		if got := fmt.Sprint(h.flushed); got != want {
			t.Errorf("with %q the connections of %s end, want %s", key, got, want)
		}
	}
}
