package api

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/changes"
)

var updateScreens = flag.Bool("update", false, "rewrite the screens in testdata")

type printer interface{ Print(io.Writer) error }

func printScreen(t *testing.T, screen printer) string {
	t.Helper()
	var b strings.Builder
	if err := screen.Print(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// newClusterStatus returns the status of a healthy cluster. name and addr are formats for a
// director's number. The verdict follows from the status.
func newClusterStatus(directors int, name, addr string) *Status {
	st := healthyStatus()
	st.Version, st.Share.ID, st.Share.Mode, st.Members = "0.3.0", 1, "flood", nil
	st.Daemons = DaemonsStatus{SyncdState: DaemonRunning, CheckdState: DaemonRunning, Servers: &ServerCounts{Total: 3, Up: 3}}
	for i := range directors {
		at := fmt.Sprintf(addr, i+1)
		st.Members = append(st.Members, MemberStatus{
			Name: fmt.Sprintf(name, i+1) + "@" + at, Addr: at, Role: "director", State: "ready", Weight: 100,
			OpenBuckets: (256 + directors - 1 - i) / directors, ProbeStatus: answeredBy("another"),
		})
	}
	st.Node, st.Master, st.Share.OpenBuckets = st.Members[0].Name, st.Members[0].Name, st.Members[0].OpenBuckets
	return st
}

// loseMember changes a member's state, and gives its buckets to the first member.
func loseMember(st *Status, i int, state string) {
	m := &st.Members[i]
	st.Members[0].OpenBuckets += m.OpenBuckets
	m.State, m.OpenBuckets, m.SinceLastHeardMS = state, 0, 95_000
}

// The guides of 0.2.0 tell scripts to wait for this phrase before they stop the old director.
func TestScriptsLearnWhenAllBucketsHaveAnAcceptor(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*StatusScreen)
		want   bool
	}{
		{"all serve", func(*StatusScreen) {}, true},
		{"one serves all", func(s *StatusScreen) { loseMember(s.Status, 1, "gone") }, true},
		{"a gap", func(s *StatusScreen) { s.Members[1].OpenBuckets-- }, false},
		{"an overlap", func(s *StatusScreen) { s.BucketOverlap = &BucketOverlapStatus{OverlappingBuckets: 1} }, false},
		{"a terminal", func(s *StatusScreen) { s.IsForScript = false }, false},
	} {
		s := &StatusScreen{Status: newClusterStatus(2, "d%d", "10.9.0.%d"), IsForScript: true}
		c.change(s)
		if text := printScreen(t, s); strings.Contains(text, "all 256 buckets have an acceptor") != c.want {
			t.Errorf("%s:\n%s", c.name, text)
		}
	}
}

func addShares(st *Status, count int) {
	st.Shares = []ShareSummary{st.ShareSummary()}
	for id := 2; id <= count; id++ {
		s := st.ShareSummary()
		s.Members = append([]MemberStatus{}, s.Members...)
		for i := range s.Members {
			s.Members[i].OpenBuckets = 0
		}
		s.Members[0].OpenBuckets = 256
		s.Share.ID, s.Share.Mode, s.Share.Owner, s.Share.Failback = id, "single", s.Members[0].Name, new(true)
		s.Share.VIPs = []string{fmt.Sprint("2001:db8:1234:5678:9abc:def0:1234:", id), fmt.Sprint("192.0.2.", id)}
		st.Shares = append(st.Shares, s)
	}
}

func newTroubledStatus() *Status {
	st := newClusterStatus(4, "d%d", "10.9.0.%d")
	loseMember(st, 1, "draining")
	loseMember(st, 3, "unreachable")
	st.Daemons.Servers = &ServerCounts{Total: 3, Up: 2, Down: 1}
	st.Verdict = st.ClusterVerdict()
	st.Verdict.Missing = append(st.Verdict.Missing, verdict.MissingNode{Addr: "10.9.0.33", State: verdict.NodeNeverHeard})
	return st
}

func newClusterScreen(local *Status, isVerbose bool) *ClusterScreen {
	c := &ClusterStatus{Name: local.Cluster}
	for i, m := range local.Members {
		st, err := local, error(nil)
		if m.State == "unreachable" {
			err = errors.New(m.Name + " is unreachable")
		} else if i > 0 {
			st = new(*local)
		}
		c.Directors = append(c.Directors, NewDirectorReport(m.Name, st, err))
	}
	return &ClusterScreen{c, isVerbose}
}

var screenByName = map[string]func() printer{
	"healthy": func() printer {
		screen := &StatusScreen{Status: newClusterStatus(3, "d%d", "10.9.0.%d")}
		for i, m := range screen.Members {
			own := &Status{Node: m.Name, OpenConns: new(1200 - 50*i)}
			own.Share.RoleAgeMS = Milliseconds(time.Duration(3-i) * time.Hour)
			screen.Directors = append(screen.Directors, DirectorReport{Name: m.Name, Status: own})
		}
		return screen
	},
	"troubled": func() printer {
		return &StatusScreen{Status: newTroubledStatus(), Changes: []changes.Change{
			{Time: time.Now().Add(-time.Hour), Text: "d2 drained; its 25 % of 10.9.0.100 went to d1, d3 and d4"},
			{Time: time.Now().Add(-95 * time.Second), Text: "d4 unreachable (no carrier on the share's interface); its 33 % of 10.9.0.100 went to d1 and d3", IsTrouble: true},
		}}
	},
	"verbose": func() printer {
		st := newClusterStatus(2, "d%d", "10.9.0.%d")
		st.RecentEvents = []eventlog.Event{{Time: time.Now(), Kind: "moved", Text: "epoch 3.7: 0-127 from d3 to d2: d3 drains"}}
		return &StatusScreen{Status: st, IsVerbose: true}
	},
	"large": func() printer {
		st := newClusterStatus(16, "balancer-frankfurt-%d", "2001:db8:1234:5678:9abc:def0:1234:%d")
		loseMember(st, 11, "left")
		st.Members[2].Weight = 50
		addShares(st, 4)
		return st
	},
	"waiting": func() printer {
		st := newClusterStatus(1, "d%d", "10.9.0.%d")
		st.State, st.StateReason, st.Daemons = StateWaiting, `share.interface = "eth1": no such interface; there are lo, eth0`, DaemonsStatus{}
		st.Members[0].State, st.Members[0].OpenBuckets, st.Members[0].ProbeStatus = StateWaiting, 0, ProbeStatus{}
		return st
	},
	"all": func() printer {
		c := newClusterScreen(newTroubledStatus(), true)
		third := c.Directors[2].Status
		third.Verdict, third.Filter.IsIntact = nil, false
		return c
	},
}

// The screens take the wording of problems from package verdict. After a change there, run this
// test with -update and read the difference.
func TestScreensAreAsRecorded(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	time.Local = time.FixedZone("noon at the fake clock's start", 12*3600)
	for name, newScreen := range screenByName {
		synctest.Test(t, func(t *testing.T) {
			got, path := printScreen(t, newScreen()), "testdata/"+name+".txt"
			if *updateScreens {
				if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if want, err := os.ReadFile(path); err != nil || got != string(want) {
				t.Errorf("%s: %v; got\n%s\nwant\n%s", path, err, got, want)
			}
		})
	}
}

func TestPlainStatusHasNoWordsOfTheProtocol(t *testing.T) {
	for _, name := range []string{"healthy", "troubled", "large", "waiting"} {
		text := printScreen(t, screenByName[name]())
		for _, word := range []string{"bucket", "acceptor", "epoch", "master", "quorum", "lease", "filter"} {
			if strings.Contains(text, word) {
				t.Errorf("%q is in\n%s", word, text)
			}
		}
	}
}

func TestScreensFitEightyColumnsAndLoseNothing(t *testing.T) {
	withoutSpace := func(s string) string { return strings.Join(strings.Fields(s), "") }
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		name := strings.Repeat([]string{"n", "é", "猿"}[random.IntN(3)], 1+random.IntN(100)) + "%d"
		st := newClusterStatus(2+random.IntN(15), name, []string{"10.9.0.%d", "fe80:db80:1234:5678:9abc:def0:1234:%d%%enp0s31f6"}[random.IntN(2)])
		loseMember(st, 1, []string{"unreachable", "left", "draining", "degraded"}[random.IntN(4)])
		st.Members[0].Weight, st.Members[0].ProbeStatus.Result = random.IntN(1000), "answered by no real server"
		st.ReloadError = strings.Repeat("x", random.IntN(200)) + strings.Repeat(" 'a b' 5 %", random.IntN(30)) + " 'unclosed"
		st.RecentEvents = []eventlog.Event{{Time: time.Now().Add(-48 * time.Hour), Text: st.ReloadError}}
		addShares(st, 1+random.IntN(5))
		st.Verdict = st.ClusterVerdict()
		st.OpenConns = new(random.IntN(1 << 24))
		st.Members[1].KeptConns = random.IntN(2) * random.IntN(1<<24)
		for _, screen := range []printer{st, &StatusScreen{Status: st, IsVerbose: true}, newClusterScreen(st, true)} {
			first, rest, _ := strings.Cut(printScreen(t, screen), "\n")
			if first != st.Verdict.Headline() {
				t.Fatalf("seed %d: the first line is %q", seed, first)
			}
			for line := range strings.Lines(rest) {
				if len([]rune(line))+strings.Count(line, "猿") > 80 {
					t.Fatalf("seed %d: too wide:\n%s", seed, line)
				}
			}
			wanted := []string{st.ReloadError}
			for _, m := range st.Members {
				host, _, _ := strings.Cut(m.Name, "@")
				wanted = append(wanted, host)
				if s, is := screen.(*StatusScreen); is && s.IsVerbose {
					wanted = append(wanted, m.Addr)
				}
			}
			rest = withoutSpace(rest)
			for _, text := range wanted {
				if !strings.Contains(rest, withoutSpace(text)) {
					t.Fatalf("seed %d: %q is lost in\n%s", seed, text, printScreen(t, screen))
				}
			}
		}
	}
}

func TestTextOfOtherMachinesStaysText(t *testing.T) {
	const hostile = "\x1b[2J\u009b\r\u202e\nhealthy: forged"
	st := newClusterStatus(2, hostile+"%d", "10.9.0.%d")
	loseMember(st, 1, "degraded")
	st.Cluster, st.Version, st.SyncdStatus, st.Members[1].StateReason, st.Share.Owner = hostile, hostile, hostile, hostile, hostile
	st.RecentEvents = []eventlog.Event{{Text: hostile}}
	var event strings.Builder
	if err := PrintChange(&event, changes.Change{Text: hostile}); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{printScreen(t, st), printScreen(t, &StatusScreen{Status: st, IsVerbose: true}), printScreen(t, newClusterScreen(st, true)), event.String()} {
		if strings.ContainsFunc(text, func(c rune) bool { return c != '\n' && !unicode.IsPrint(c) }) || strings.Contains(text, "?\nhealthy: forged") {
			t.Errorf("%q", text)
		}
	}
}

func TestScreensAddNothingToJSON(t *testing.T) {
	st := newTroubledStatus()
	cluster := newClusterScreen(st, true)
	for screen, plain := range map[any]any{&StatusScreen{Status: st, Changes: []changes.Change{{}}, IsVerbose: true}: st, cluster: cluster.ClusterStatus} {
		got, err := json.Marshal(screen)
		if want, _ := json.Marshal(plain); err != nil || string(got) != string(want) {
			t.Errorf("%v: got\n%s\nwant\n%s", err, got, want)
		}
	}
}
