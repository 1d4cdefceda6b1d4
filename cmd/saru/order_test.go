package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// listed returns the words of all lines of a packaged file that begin with key.
func listed(t *testing.T, file, key string) (words []string) {
	t.Helper()
	text, err := os.ReadFile(packaging + "/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, is := strings.CutPrefix(line, key); is {
			words = append(words, strings.Fields(rest)...)
		}
	}
	return words
}

// Programs that fill IPVS or flush the firewall start before both daemons and stop after them.
// systemd stops units in reverse order by itself; an LSB header has to say both.
func TestOrderAtBootAndShutdown(t *testing.T) {
	others := []string{"keepalived", "ldirectord", "ipvsadm", "nftables", "firewalld"}
	for daemon, earlier := range map[string][]string{"syncd": others, "saru": append([]string{"syncd"}, others...)} {
		for _, name := range earlier {
			for _, c := range []struct{ file, key, word string }{
				{"systemd/" + daemon + ".service", "After=", name + ".service"},
				{"sysv/" + daemon, "# Should-Start:", name},
				{"sysv/" + daemon, "# Should-Stop:", name},
			} {
				if !slices.Contains(listed(t, c.file, c.key), c.word) {
					t.Errorf("%s: %s lacks %s", c.file, c.key, c.word)
				}
			}
		}
	}
}

// "=" would replace the operator's list (NetworkManager.conf(5), "File Format").
func TestNetworkManagersListIsExtended(t *testing.T) {
	if got := listed(t, "network/NetworkManager-saru.conf", "unmanaged-devices"); !slices.Equal(got, []string{"+=interface-name:lo"}) {
		t.Errorf("unmanaged-devices%s", got)
	}
}
