package checkd

import (
	"strings"
	"testing"
)

func TestStatusShowsWhyADrainedServerIsNotInIPVS(t *testing.T) {
	d := newDirector(t)
	d.configure(webService(1, "127.0.0.1-3") + "end_connections = true")
	d.must(d.start())
	d.awaitTable("1: 1=1 2=1 3=1")
	d.run("drain 127.0.0.2", 0, "weight 0 of 1", "by the operator")
	d.broken[2].Store(true)
	d.awaitTable("1: 1=1 3=1")
	said := d.run("explain 127.0.0.2", 0, "not in IPVS", "by the operator; it has also failed: ")
	if strings.Contains(said, "weight 0") || strings.Contains(said, "0 connections") {
		t.Errorf("IPVS has no weight and no count for a deleted server:\n%s", said)
	}
}
