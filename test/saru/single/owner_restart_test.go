package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/test/need"
)

// A standby has added nothing, so it has no state file, although its table survives a crash.
func TestRestartOfKilledStandbyKeepsOperatorsAddress(t *testing.T) {
	l := newOwnerNetworkLab(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.checkOwner(d1)
	l.run(d2.ns, "ip address add "+vip4+"/24 dev eth0 label eth0:web")
	for range 2 {
		d2.start()
		d2.await(isServedBy("d1"))
		d2.kill()
	}
	if text := d2.showNetwork(); !strings.Contains(text, vip4+"/24") {
		t.Errorf("the operator's address is gone:\n%s", text)
	}
}

// A new container has an empty /run/saru.
func TestStartWithoutStateFilesRemovesOnlySarusLeftovers(t *testing.T) {
	need.Linux(t, 5, 18)
	for name, newLab := range map[string]func(*testing.T) *modeLab{
		"owner": func(t *testing.T) *modeLab { return newOwnerNetworkLab(t, 1) },
		"lo":    func(t *testing.T) *modeLab { return newModeLab(t, 1, "mode = 'single'") },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			d1 := l.nodes[0]
			d1.start()
			l.checkOwner(d1)
			d1.exec("ip", "address", "add", "10.60.0.5/28", "dev", "eth0")
			d1.kill()
			files, _ := filepath.Glob(filepath.Join(l.dir, d1.name+".*.json"))
			if len(files) == 0 {
				t.Fatal("there is no state file")
			}
			for _, file := range files {
				os.Remove(file)
			}
			d1.start()
			l.checkOwner(d1)
			l.stopCleanly(d1)
			if text := d1.showNetwork(); compareOwnerNetwork(text, false) != "" || !strings.Contains(text, "inet 10.60.0.5/28") {
				t.Errorf("after a stop the director has\n%s", text)
			}
		})
	}
}
