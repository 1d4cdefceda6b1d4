package main

import (
	"net"
	"testing"

	"saru/test/need"
)

func TestPushAsksBeforeItRemovesBusyAddress(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	need.Files(t, "/dev/ptmx", "/usr/bin/script")
	const warning = `WARNING: .*: 10.9.0.101 \(at least 1 client\)`
	onTerminal := func(answer string) string {
		return "echo " + answer + ` | SHELL=/bin/sh script -qec "` + pushLine + `" /dev/null`
	}
	for name, accepted := range map[string]string{"terminal": onTerminal("y"), "script": pushLine} {
		t.Run(name, func(t *testing.T) {
			l, d1, d2, client := newPushLab(t)
			for _, n := range []*node{d1, d2} {
				l.edit(n, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101", "10.9.0.102"`)
			}
			t.Cleanup(l.startNameServers("tcp4", ":80").close)
			l.startPair(d1, d2)
			// Nobody is asked about an address without clients.
			l.edit(d1, `, "10.9.0.102"`, "")
			l.expect(d1, onTerminal("n"), 0)

			l.eventually("a client is counted", func() string {
				l.must(inNamespace(client.ns, func() error {
					c, err := net.DialTimeout("tcp", "10.9.0.101:80", answerTimeout)
					if err != nil {
						return err
					}
					return c.Close()
				}))
				if st, err := d2.status(); err != nil || st.HandshakeCountByOutcome["completed"] == 0 {
					return "no handshake"
				}
				return ""
			})
			l.edit(d1, "10.9.0.101", "10.9.0.110")
			l.expectNoChange(d1, onTerminal(""), 2, warning, "nothing was changed")
			l.expect(d1, accepted, 0, warning)
		})
	}
}

func TestUnchangedTrackerDoesNotUndoPush(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	for _, n := range []*node{d1, d2} {
		l.appendToConfig(n, "[[track]]\nfile = '/run/busy'\neffect = 'warn'\n")
	}
	l.startPair(d1, d2)
	l.installTrap(d1, "reload", "echo 1 >/run/busy")
	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.expect(d1, "saru push --ssh trip", 0, "now degraded")
}
