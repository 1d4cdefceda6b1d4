package checkd

import (
	"os"
	"strings"
	"testing"

	"saru/internal/checkd/api"
	"saru/internal/checkd/commands"
	"saru/test/lib/testnet"
)

func databaseService(servers string) string { return webService(1, servers) + "primary = true\n" }

// setPrimaries makes the check pass on exactly these servers. The others fail first.
func (d *director) setPrimaries(primaries ...int) {
	var passes [len(d.broken)]bool
	for _, n := range primaries {
		passes[n] = true
	}
	for n := range passes {
		if !passes[n] {
			d.broken[n].Store(true)
		}
	}
	for _, n := range primaries {
		d.broken[n].Store(false)
	}
}

// startDatabase returns a director whose clients are with the first of three servers.
func startDatabase(t *testing.T, rest string) *director {
	d := newDirector(t)
	d.setPrimaries(1)
	d.script("alert", "head -1 >>DIR/alerts")
	d.configure(databaseService("127.0.0.1-3") + rest + "[[alert]]\nrun = 'DIR/alert'\n")
	d.must(d.start())
	d.awaitTable("1: 1=1")
	return d
}

func (d *director) readAlerts() string {
	// The file does not exist before the first alert.
	text, _ := os.ReadFile(d.path("alerts"))
	return string(text)
}

func (d *director) awaitAlert(text string) {
	d.Helper()
	testnet.Await(d.T, "an alert with "+text, func() bool { return strings.Contains(d.readAlerts(), text) })
}

// awaitMoreRuns waits until the checks have run often enough for any verdict.
func (d *director) awaitMoreRuns() {
	runs := func() uint64 { c := d.status().Counters; return c.ChecksPassed + c.ChecksFailed }
	before := runs()
	testnet.Await(d.T, "more runs", func() bool { return runs() > before+15 })
}

func (d *director) expectOneProblem(parts ...string) {
	d.Helper()
	d.awaitProblem(parts[0])
	if problems := d.status().Problems; len(problems) != 1 {
		d.Errorf("the problems are %q", problems)
	}
	d.run("status", 0, parts...)
}

// expectProbePasses runs the checks as 'checkd check --probe' does, which also needs IPVS to succeed.
func (d *director) expectProbePasses(line string) {
	d.Helper()
	conf, err := d.options().Loader.Load(d.Context(), d.path("c.toml"))
	d.must(err)
	var out strings.Builder
	if err := commands.RunChecksOnce(d.Context(), &out, conf.Settings); err != nil || !strings.Contains(out.String(), line) {
		d.Errorf("want %q and no error, got %v:\n%s", line, err, &out)
	}
}

func TestOnePrimaryWithStandbysIsHealthy(t *testing.T) {
	d := startDatabase(t, "")
	d.awaitMoreRuns()
	d.run("health", 0, "healthy: 1 of 3 real servers are up, 2 standbys\n")
	t.Log(d.run("status", 0, "1 of 1 services up", "1 up, 2 standbys, 0 down", "not the primary: "))
	d.expectProbePasses("primary        of fwm 1: 127.0.0.1; standbys: 127.0.0.2, 127.0.0.3")
	d.run("table "+d.path("c.toml"), 0, "127.0.0.1")
	if events := d.run("events --json", 0); strings.Contains(events, `"trouble"`) || d.readAlerts() != "" {
		t.Errorf("the alerts are %q, and the events\n%s", d.readAlerts(), events)
	}
	text := d.metrics()
	for _, line := range []string{
		`checkd_problems 0`, `checkd_service_up{service="fwm 1"} 1`, `checkd_servers{state="down"} 0`, `checkd_servers{state="standby"} 2`,
		`checkd_server_down{server="127.0.0.2:0",service="fwm 1"} 0`,
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("the metrics lack %s:\n%s", line, text)
		}
	}

	d.setPrimaries(3)
	d.awaitTable("1: 3=1")
	d.run("health", 0)
	if events := d.run("events", 0, "127.0.0.3:0 is the primary"); strings.Contains(events, "second primary") {
		t.Errorf("a switchover was taken for two primaries:\n%s", events)
	}
}

func TestServiceWithoutAPrimaryIsNotServed(t *testing.T) {
	for fallback, table := range map[string]string{"": "1: 1=0", "fallback = '127.0.0.8 forward=nat'\n": "1: 8=1"} {
		t.Run(table, func(t *testing.T) {
			d := startDatabase(t, fallback)
			d.setPrimaries()
			d.awaitTable(table)
			d.expectOneProblem("fwm 1: no real server is the primary; start the primary or promote")
			if line := d.run("health", 2, "not served: fwm 1: no real server is the primary"); strings.Count(line, "fwm 1") != 1 {
				t.Errorf("the problem is repeated: %s", line)
			}
			d.run("check --probe", 1, "fwm 1 has 0 primaries")
			d.awaitAlert("service fwm 1 is down")
			d.setPrimaries(2)
			d.awaitTable("1: 2=1")
			d.awaitAlert("service fwm 1 is up")
		})
	}
}

func TestSecondPrimaryStaysOutThroughARestartAndAReload(t *testing.T) {
	d := startDatabase(t, "")
	d.setPrimaries(1, 2)
	d.expectOneProblem("127.0.0.1 keeps the clients, but the check also passes on 127.0.0.2", "'checkd force up 127.0.0.2'")
	d.run("health", 1, "several primaries")
	d.run("check --probe", 1, "fwm 1 has 2 primaries")
	d.awaitAlert("127.0.0.2:0 of fwm 1 is a second primary")
	d.awaitSummary("10.97.0.100/32", "one problem for saru", func(s *api.Summary) bool {
		return len(s.PrimaryProblems) == 1 && !s.PrimaryProblems[0].FailsClients && s.DownServers.Count == 0
	})
	d.expectTable("1: 1=1")

	d.setPrimaries(2)
	d.awaitTable("1: 1=0")
	d.stop()
	d.must(d.start())
	d.configure(databaseService("127.0.0.1-2"))
	d.run("reload", 0)
	d.awaitMoreRuns()
	d.expectTable("1: 1=0")
	d.expectOneProblem("127.0.0.2 gets no clients, because it was a primary beside another")
	d.run("health", 2)

	d.setPrimaries()
	d.awaitProblem("no real server is the primary")
	d.setPrimaries(2)
	d.awaitTable("1: 2=1")
}

func TestOperatorChoosesAmongTwoPrimaries(t *testing.T) {
	d := newDirector(t)
	d.configure(databaseService("127.0.0.1-2"))
	d.must(d.start())
	d.expectOneProblem("several primaries (127.0.0.1, 127.0.0.2), and none gets the clients")
	d.run("health", 2)
	d.run("force up --service 1", 0)
	d.expectTable("1:")
	d.run("undrain --service 1", 0)

	d.run("force up 127.0.0.2", 0)
	d.expectTable("1: 2=1")
	d.expectOneProblem("'checkd undrain 127.0.0.2'")
	d.run("undrain 127.0.0.2", 0)
	d.awaitMoreRuns()
	d.expectTable("1: 2=1")
	d.setPrimaries(2)
	testnet.Await(t, "no problem", func() bool { return d.status().Problems == nil })
	d.run("health", 0)
}

func TestDrainOfThePrimaryGivesNoOtherServerTheClients(t *testing.T) {
	d := startDatabase(t, "")
	d.setPrimaries(1, 2)
	d.awaitProblem("several primaries")
	d.run("drain 127.0.0.1", 0)
	d.awaitMoreRuns()
	d.expectTable("1: 1=0")
	d.run("health", 2, "drained: 127.0.0.1")
	d.run("undrain 127.0.0.1", 0)
	d.expectTable("1: 1=1")
}

func TestAddingTheKeyKeepsThePrimaryAndDeletesTheStandby(t *testing.T) {
	d := newDirector(t)
	d.setPrimaries(2)
	d.configure(webService(1, "127.0.0.1-2"))
	d.must(d.start())
	d.awaitTable("1: 1=0 2=1")
	d.configure(databaseService("127.0.0.1-2"))
	d.run("reload", 0)
	d.expectTable("1: 2=1")
}
