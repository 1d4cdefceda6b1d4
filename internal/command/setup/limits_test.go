package setup

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
)

// repeatWithAddrs repeats a text, with the two last bytes of another address in place of each "%".
func repeatWithAddrs(text string, count int) string {
	var b strings.Builder
	for i := range count {
		b.WriteString(strings.ReplaceAll(text, "%", fmt.Sprintf("%d.%d", i/250, 1+i%250)))
	}
	return b.String()
}

func TestHugeOldConfigurationIsRefusedInOneLine(t *testing.T) {
	const address = "walter 10.9.0.100"
	withComments := heartbeatFiles("include more.cf\ninclude more.cf\ninclude more.cf", address)
	withComments["more.cf"] = strings.Repeat("#\n", 700_000)
	for _, c := range []struct {
		from string
		disk fakeDisk
		want string
	}{
		{"ha.cf", heartbeatFiles(strings.Repeat("keepalive 1\n", 10_001), address), "more than 20,000 words"},
		{"ha.cf", heartbeatFiles("", "walter "+strings.Repeat("a \\\n", 20_000)), "haresources:1: ha.cf and haresources have more than 20,000 words"},
		{"ha.cf", withComments, "ha.cf:5: the files of heartbeat have more than 2,000,000 lines"},
		{"ha.cf", heartbeatFiles("", address+strings.Repeat(" ldirectord::www.cf", 100)), "more than 64 files"},
		{"ha.cf", heartbeatFiles(repeatWithAddrs("ping 10.8.%\n", 1001), address), "more than 1,000 hosts"},
		{"l.cf", fakeDisk{"l.cf": "virtual=10.8.0.1:80\n\treal=10.9.0.7:80 gate\n" + repeatWithAddrs("virtual=10.7.%:80\n\tchecktype=on\n", 16<<10)}, "more than 16,384 virtual IPs"},
	} {
		_, _, err := GenerateFiles(t.Context(), newMachine(c.disk), Request{ConvertFrom: c.from, Peers: ListFlag{"wendy"}}, nil, "/")
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "\n") {
			t.Errorf("got %.200s, want %s", text, c.want)
		}
	}
}

// A lockedDisk refuses to read one file.
type lockedDisk struct {
	fakeDisk
	locked string
}

func (d lockedDisk) ReadFile(name string) ([]byte, error) {
	if name == d.locked {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	return d.fakeDisk.ReadFile(name)
}

// Without its services a balancer would be converted as a pair that answers clients itself.
func TestUnreadableLdirectordFileIsNotPassedOver(t *testing.T) {
	d := heartbeatFiles("", "walter 10.9.0.100")
	m := newMachine(d)
	m.Files = lockedDisk{d, "ldirectord.cf"}
	if _, _, err := GenerateFiles(t.Context(), m, Request{ConvertFrom: "ha.cf"}, nil, "/"); !strings.Contains(fmt.Sprint(err), "ldirectord.cf: permission denied") {
		t.Errorf("got %v", err)
	}
}
