package push

import (
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"saru/test/released"
)

// Directors of two versions exchange these over ssh.
func TestReleasedFields(t *testing.T) {
	all := append(released.JSONFields(t, "request", request{}), released.JSONFields(t, "reply", reply{})...)
	for _, s := range []step{stepValidate, stepWrite, stepReload, stepStart} {
		all = append(all, "request.step = "+string(s))
	}
	released.CheckOffered(t, "fields", append(all, "a reply follows "+strconv.Quote(replyPrefix)))
}

// A director has got a push from 10.9.0.2. A source that has missed it must still be noticed.
func TestReleasedHistoryIsRead(t *testing.T) {
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/.pushes", []byte(released.Lines(t, r.Version+"/pushes")[0]), 0o600); err != nil {
			t.Fatal(err)
		}
		source := history{"10.9.0.2": time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)}
		if got := readHistory(dir).listMissedBy(source); !slices.Equal(got, []string{"10.9.0.2"}) {
			t.Errorf("the source has missed the pushes of %v", got)
		}
	})
}
