package programs

import (
	"os"
	"testing"
	"time"

	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// A released saru has marked d1 as a second primary, with an empty file beside its control socket.
// After the upgrade d1 must not serve its outdated data, even while the true primary is away.
func TestReleasedMarkOfASecondPrimaryKeepsItOut(t *testing.T) {
	t.Parallel()
	released.Since(released.V060).ForEach(t, func(t *testing.T, r released.Release) {
		const suffix = ".second-primary-1"
		l := newElectionLab(t, "")
		d1 := l.Nodes[0]
		d1.AppendTrackerConfig("[[track]]\ncommand = '/bin/true'\nprimary = true\ninterval = '100ms'")
		cfg, err := settings.Read(d1.Conf)
		l.Must(err)
		mark, err := os.ReadFile("testdata/released/" + r.Version + "/saru.sock" + suffix)
		l.Must(err)
		l.Must(os.WriteFile(cfg.Shares[0].ControlSocket+suffix, mark, 0o600))
		d1.Start()
		isKeptOut := []sarulab.StatusCondition{sarulab.HasState("ready"), sarulab.HasProblem(verdict.KindSecondPrimary, "d1")}
		d1.AwaitHealth(verdict.NotServed, isKeptOut...)
		time.Sleep(2 * sarulab.Pace.Lease)
		d1.AwaitHealth(verdict.NotServed, isKeptOut...)
	})
}
