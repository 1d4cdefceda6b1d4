package realipvs

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

// The key changes under open connections. Afterwards a director dies, and the other one must have
// the connections that were opened with the new key.
func TestRekeyKeepsConnectionsOfAllThreeDaemons(t *testing.T) {
	f := newIPVSCluster(t, lab.Topology{Name: "rekey", Directors: 2, RealServers: 2, Clients: 1}, clusterOptions{manualStart: true, modules: []string{"ip_vs_rr"}})
	f.startServers()
	d1, d2, daemons := f.lab.Directors[0], f.lab.Directors[1], []string{"checkd", "syncd", "saru"}
	f.must(f.cluster.SetUp(t.Context(), "--address", f.lab.Topology.VIP.String(), "--target", "ipvs"))
	for _, d := range f.lab.Directors {
		own := f.cluster.Of(d)
		f.must(own.Set("saru", cluster.DefaultsOnLAN, f.socketKeys(d, "saru")+"expect = ['syncd', 'checkd']"))
		f.must(own.Set("syncd", fmt.Sprintf("kernel.source = %q", f.sourceFor(d)), f.socketKeys(d, "syncd")))
		f.must(own.WriteFile("checkd.toml", fmt.Sprintf("check.web = { connect = {}, port = 80 }\n[[service]]\nlisten = \"10.9.0.100:%d\"\n"+
			"scheduler = \"rr\"\ncheck = \"web\"\nservers = \"10.9.0.21-22\"\n", echoPort)))
		for _, daemon := range daemons {
			f.must(own.StartDaemon(t.Context(), daemon))
		}
	}
	// This stands in for ssh to d2, whose files are in another folder.
	ssh := f.writeFile("enter", fmt.Sprintf("#!/bin/sh\nPATH=%s:$PATH\n[ $1 = %v ] && exec nsenter -t %d --net --mount sh -c \"$(echo \"$2\" | sed s,/d1/,/d2/,)\"\n",
		filepath.Dir(f.bin.Saru), d2.Addr, f.process(d2, "saru").Pid()))
	f.must(os.Chmod(ssh, 0o700))
	f.awaitHealth("the start", waitTimeout, 0, allServe(2))
	talks := f.newEchoFlows()
	talks.openFlows(f.lab.Clients[0], 8)
	before := f.saruStatus(d1).Epoch

	out := f.runSaru(d1, "rekey", "--ssh", ssh)
	t.Log(out)
	newKey := regexp.MustCompile(`the key is now (\w+)`).FindStringSubmatch(out)
	if newKey == nil || strings.Count(out, "saru, syncd, checkd") != 2 {
		t.Fatal("saru rekey has not changed the key of all six daemons")
	}
	for _, d := range f.lab.Directors {
		for _, daemon := range daemons {
			command := f.cluster.Of(d).Command(daemon, "status")
			if daemon == "saru" {
				command = append(command, "--verbose")
			}
			status := f.runOn(d.Node, command...)
			if !regexp.MustCompile(`key +`+newKey[1]+`; seed`).MatchString(status) || strings.Contains(status, "unknown_key") {
				t.Errorf("%s on %s:\n%s", daemon, d.Name, status)
			}
		}
	}
	if after := f.saruStatus(d1).Epoch; after != before {
		t.Errorf("buckets have moved: the epoch was %x, and is %x", before, after)
	}
	talks.openFlows(f.lab.Clients[0], 8)
	f.awaitHealth("the new key", waitTimeout, 0, allServe(2))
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
