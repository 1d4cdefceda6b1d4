package lan

import (
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Link reports on the interface that the LAN was opened on, and not on a later one with the
// same name. It works even if the process cannot open a file descriptor.
func TestLinkReportsEachInterfaceState(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		l, err := Open(testConfig())
		must(t, err)
		defer l.Close()
		var was unix.Rlimit
		must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &was))
		for _, c := range []struct{ done, want string }{
			{"true", LinkUp},
			{"ip link set wire down", "without a carrier"},
			{"ip link set wire up", LinkUp},
			{"ip link add br0 type bridge; ip link set eth0 master br0", "a port of the bridge br0"},
			{"ip link set eth0 nomaster; ip link add vrf0 type vrf table 10 && ip link set eth0 master vrf0 || true", LinkUp},
			{"ip link set eth0 nomaster", LinkUp},
			{"ip link set eth0 down", "down"},
			{"ip link set eth0 up", LinkUp},
			{"ip link set eth0 down; ip link set eth0 name eth1", "gone"},
			{"ip link set eth1 name eth0; ip link set eth0 up", LinkUp},
			{"ip link set eth0 address 02:00:00:00:00:77", LinkNewMAC},
			{"ip link del eth0", "gone"},
			{"ip link add eth0 type veth peer name wire; ip link set wire up; ip link set eth0 up", LinkReplaced},
		} {
			if out, err := exec.Command("sh", "-c", c.done).CombinedOutput(); err != nil {
				t.Errorf("%s: %v %s", c.done, err, out)
			}
			must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 0, Max: was.Max}))
			is, err := l.Link()
			// The kernel reports a change of the carrier up to a second late.
			for end := time.Now().Add(5 * time.Second); err == nil && is != c.want && time.Now().Before(end); is, err = l.Link() {
				time.Sleep(time.Millisecond)
			}
			must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &was))
			if err != nil || is != c.want {
				t.Errorf("%s: %q, %v; want %q", c.done, is, err, c.want)
			}
		}
	})
}

// An interface that returns from another network namespace has its old index, but no socket is
// bound to it any more.
func TestLinkDetectsRecreatedInterfaceWithSameIndex(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		l, err := Open(testConfig())
		must(t, err)
		defer l.Close()
		const away = "index=$(ip -o link show eth0 | cut -d: -f1); ip link del eth0; " +
			"ip link add eth0 index $index type veth peer name wire; ip link set wire up; ip link set eth0 up"
		if out, err := exec.Command("sh", "-c", away).CombinedOutput(); err != nil {
			t.Errorf("%v %s", err, out)
		}
		if is, err := l.Link(); err != nil || is != LinkReplaced {
			t.Errorf("%q, %v; want %q", is, err, LinkReplaced)
		}
	})
}
