package firewall

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// fakeFirewallCmd keeps the default zone in variables of the shell, and prints each change.
const fakeFirewallCmd = `
fake() {
  case "$*" in
  --version) echo "$version" ;;
  *--get-zone-of-interface*) [ -n "$bound" ] ;;
  --list-interfaces) echo "$running" ;;
  --list-sources) echo ;;
  *--list-interfaces) echo "$saved" ;;
  *--list-sources) echo "$sources" ;;
  *--query-forward) [ -n "$forward" ] ;;
  *--remove-forward) forward=; echo "remove forward" ;;
  *--add-interface*) saved="$saved $4"; echo "bind $4" ;;
  *) echo "unknown options: $*" >&2 ;;
  esac
}
version=2.3.1 forward=yes bound= running= saved= sources=
`

func TestFirewalldKeepsForwardOfZoneWithMembers(t *testing.T) {
	// The obvious choice, the default zone, would open the servers' network.
	const task = "TO DO: bind %s to a zone of its own, unless the clients' interface is bound\n"
	tasks := fmt.Sprintf(task+task, "eth1", "eth2")
	script := strings.ReplaceAll(fmt.Sprintf(bindInterfacesScript, firewallCmd, "eth1 eth2"), "firewall-cmd", "fake")
	for state, want := range map[string]string{
		"":                    "remove forward\nbind eth1\nbind eth2\n",
		"version=1.3.3":       "",
		"bound=yes":           "",
		"saved=wg0 forward=":  "bind eth1\nbind eth2\n",
		"saved=wg0":           tasks,
		"running=wg0":         tasks,
		"sources=10.7.0.0/24": tasks,
	} {
		got, err := exec.Command("sh", "-ec", fakeFirewallCmd+state+script).CombinedOutput()
		if err != nil || string(got) != want {
			t.Errorf("with %q: got %q and the error %v, want %q", state, got, err, want)
		}
	}
}
