package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/internal/seal"
	"saru/test/lab"
)

// The key changes under open connections. Afterwards a director dies, and the other one must have
// the connections that were opened with the new key.
func TestRekeyKeepsConnectionsOfAllThreeDaemons(t *testing.T) {
	f := asCheckedSite(newSite(t, lab.Topology{Name: "rekey", Directors: 2, RealServers: 2, Clients: 1}, siteOptions{manualStart: true, modules: []string{"ip_vs_rr"}}))
	f.startServers()
	d1, d2, key := f.lab.Directors[0], f.lab.Directors[1], seal.NewKey()
	programs := map[string]string{"saru": f.bin.Saru, "syncd": f.bin.Syncd, "checkd": f.checkd}
	configOf := func(d *lab.Director, daemon string) string {
		return filepath.Join(f.dir, d.Addr.String(), daemon+".toml")
	}
	for _, d := range f.lab.Directors {
		folder := d.Addr.String()
		f.must(os.Mkdir(filepath.Join(f.dir, folder), 0o700))
		f.writeFile(folder+"/saru.toml", fmt.Sprintf("[cluster]\nnode = %q\nbind = %q\njoin = [%q, %q]\nkey_file = %q\n"+
			"[share]\naddresses = [%q]\ninterface = \"eth0\"\n[timing]\nlease = %q\n[control]\nsocket = %q\nsyncd = %q\nexpect = [\"syncd\", \"checkd\"]\n",
			d.Name, d.Addr.String(), d1.Addr.String(), d2.Addr.String(), f.writeFile(folder+"/key", key), f.lab.Topology.VIP, lease, f.socketPath(d, "saru"), f.socketPath(d, "syncd")))
		f.writeFile(folder+"/syncd.toml", fmt.Sprintf("[kernel]\nsource = %q\n[control]\nsocket = %q\nsaru = %q\n", f.sourceFor(d), f.socketPath(d, "syncd"), f.socketPath(d, "saru")))
		f.writeFile(folder+"/checkd.toml", fmt.Sprintf("check.web = { connect = {}, port = 80 }\n[[service]]\nlisten = \"10.9.0.100:%d\"\n"+
			"scheduler = \"rr\"\ncheck = \"web\"\nservers = \"10.9.0.21-22\"\n", echoPort))
		for _, daemon := range []string{"checkd", "syncd", "saru"} {
			p, err := d.Start(t.Context(), daemon, []string{programs[daemon], "--config", configOf(d, daemon), "--log_facility", "-"}, lab.Options{})
			f.must(err)
			f.running[d.Name+" "+daemon] = p
		}
	}
	// This stands in for ssh to d2, whose files are in another folder.
	ssh := f.writeFile("enter", fmt.Sprintf("#!/bin/sh\nPATH=%s:$PATH\nexec nsenter -t %d --net --mount sh -c \"$(echo \"$2\" | sed s,/%v/,/$1/,)\"\n",
		filepath.Dir(f.bin.Saru), f.running["d2 saru"].Pid(), d1.Addr))
	f.must(os.Chmod(ssh, 0o700))
	f.awaitHealth("the start", waitTimeout, 0, "2 of 2 directors serve")
	talks := f.newEchoFlows()
	talks.openFlows(f.lab.Clients[0], 8)
	before := f.saruStatus(d1).Epoch

	out := f.runOn(d1.Node, f.bin.Saru, "rekey", "--ssh", ssh, "--config", configOf(d1, "saru"))
	t.Log(out)
	newKey := regexp.MustCompile(`the key is now (\w+)`).FindStringSubmatch(out)
	if newKey == nil || strings.Count(out, "saru, syncd, checkd") != 2 {
		t.Fatal("saru rekey has not changed the key of all six daemons")
	}
	for _, d := range f.lab.Directors {
		for daemon, program := range programs {
			status := f.runOn(d.Node, program, "status", "--config", configOf(d, daemon))
			if !regexp.MustCompile(`key +`+newKey[1]+`; seed`).MatchString(status) || strings.Contains(status, "unknown_key") {
				t.Errorf("%s on %s:\n%s", daemon, d.Name, status)
			}
		}
	}
	if after := f.saruStatus(d1).Epoch; after != before {
		t.Errorf("buckets have moved: the epoch was %x, and is %x", before, after)
	}
	talks.openFlows(f.lab.Clients[0], 8)
	f.awaitHealth("the new key", waitTimeout, 0, "2 of 2 directors serve")
	talks.awaitAllAnswered("after the change")

	f.must(d2.PowerCut())
	f.eventually("d1 has the whole share", func() error {
		if n := f.saruStatus(d1).Share.OpenBuckets; n != 256 {
			return fmt.Errorf("%d buckets", n)
		}
		return nil
	})
	talks.awaitAllAnswered("after the failover")
}
