package ipvs

import (
	"os/exec"
	"testing"

	"saru/test/need"
)

// Linux 5.10 does not load the module when its netlink family is asked for.
func TestDialLoadsTheModule(t *testing.T) {
	need.Guest(t, need.Dedicated)
	need.EveryKernel(t)
	need.Long(t) // Linux 6.1, the kernel of "make test", loads the module by itself.
	if out, err := exec.Command("modprobe", "--remove", "ip_vs").CombinedOutput(); err != nil {
		t.Fatalf("unload ip_vs: %v: %s", err, out)
	}
	c, err := Dial()
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}
