package reload

import (
	"net"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

func TestPushAsksBeforeItRemovesBusyAddress(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	need.Files(t, "/dev/ptmx", "/usr/bin/script")
	const warning = `WARNING: .*: 10.9.0.101 \(at least 1 client\)`
	for name, accepted := range map[string]string{"terminal": pushOnTerminal("y"), "script": sarulab.PushLine} {
		t.Run(name, func(t *testing.T) {
			l, d1, d2, client := sarulab.NewSSHHosts(t)
			for _, n := range []*sarulab.Node{d1, d2} {
				l.Edit(n, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101", "10.9.0.102"`)
			}
			t.Cleanup(l.StartNameServers("tcp4", ":80").Close)
			startPair(l, d1, d2)
			// Nobody is asked about an address without clients.
			l.Edit(d1, `, "10.9.0.102"`, "")
			l.Expect(d1, pushOnTerminal("n"), 0)

			l.Eventually("a client is counted", func() string {
				l.Must(sarulab.InNamespace(client.NS, func() error {
					c, err := net.DialTimeout("tcp", "10.9.0.101:80", sarulab.AnswerTimeout)
					if err != nil {
						return err
					}
					return c.Close()
				}))
				if st, err := d2.Status(); err != nil || st.HandshakeCountByOutcome["completed"] == 0 {
					return "no handshake"
				}
				return ""
			})
			l.Edit(d1, "10.9.0.101", "10.9.0.110")
			l.ExpectNoChange(d1, pushOnTerminal(""), 2, warning, "nothing was changed")
			l.Expect(d1, accepted, 0, warning)
		})
	}
}

func TestUnchangedTrackerDoesNotUndoPush(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	for _, n := range []*sarulab.Node{d1, d2} {
		appendToConfig(l, n, "[[track]]\nfile = '/run/busy'\neffect = 'warn'\n")
	}
	startPair(l, d1, d2)
	installTrap(l, d1, "reload", "echo 1 >/run/busy")
	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Expect(d1, "saru push --ssh trip", 0, "now degraded")
}

// A firewall may keep the probes from a port, so only a missing listener shows a mistake.
func TestPushUndoesMistypedServiceAndKeepsGuardedOne(t *testing.T) {
	need.Long(t)
	need.Programs(t, "nft")
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	t.Cleanup(l.StartNameServers("tcp4", ":80").Close)
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Edit(n, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
		l.Expect(n, "nft 'table inet own { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }'", 0)
	}
	for _, n := range l.Nodes {
		l.Expect(n, "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind", 0)
	}
	t.Cleanup(l.StartNameServers("tcp4", "10.9.0.100:81").Close)
	startPair(l, d1, d2)
	l.Edit(d1, "[share]", "[share]\nservices = ['10.9.0.100:80']")
	l.Expect(d1, sarulab.PushLine, 0)
	for _, mistyped := range []string{"10.9.0.100:88", "10.9.0.101:81"} {
		expectUndo(l, d1, func() { l.Edit(d1, ":80'", ":80', '"+mistyped+"'") }, "FAILED: .*no server listens at "+mistyped)
	}
}

// pushOnTerminal returns a command line that gives a push's question that answer.
func pushOnTerminal(answer string) string {
	return "echo " + answer + ` | SHELL=/bin/sh script -qec "` + sarulab.PushLine + `" /dev/null`
}

func TestPushAsksBeforeItRemovesNextHop(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	need.Files(t, "/dev/ptmx", "/usr/bin/script")
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Edit(n, `mode = "forward"`, "mode = 'spread'\nnext_hops = ['10.9.0.101', '10.9.0.102']")
	}
	startPair(l, d1, d2)
	l.Edit(d1, "'10.9.0.102'", "'10.9.0.102', '10.9.0.103'")
	l.Expect(d1, pushOnTerminal("n"), 0)
	l.Edit(d1, "'10.9.0.102', ", "")
	l.Expect(d1, pushOnTerminal("n"), 2, `WARNING: .*: 10.9.0.102\b`, "nothing was changed")
	l.RequireInConfig(d2, "10.9.0.102")
	l.Expect(d1, pushOnTerminal("y"), 0)
}
