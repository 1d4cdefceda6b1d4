package realipvs

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"saru/test/lib/lab"
)

// The change reaches d1 first. It moves one service to another server and port, and adds a second service.
func TestNewPortUnderNATGetsClientsOnceAllDirectorsHaveIt(t *testing.T) {
	topology := lab.Topology{
		Name: "newport", Directors: 2, RealServers: 2, Clients: 1, Gateway: insideGateway,
		Services: []lab.Service{{Proto: "tcp", Port: 1, Forward: lab.Masq}}, // This makes the lab prepare the real servers.
	}
	f := newIPVSCluster(t, topology, clusterOptions{manualStart: true, shareConfig: "mode = 'flood'\n" + insideConfig})
	f.serveFiles(func(server, folder string) error {
		return os.WriteFile(filepath.Join(folder, "index.html"), []byte(server), 0o644)
	}, 8081, 8082)
	service := func(port int, server string) string {
		return fmt.Sprintf("[[service]]\nlisten = '10.9.0.100:%d'\nforward = 'nat'\nservers = %q\n", port, server)
	}
	reload := func(d *lab.Director) {
		f.writeFile(d.Name+"-checkd.toml", service(80, "10.9.0.22:8082")+service(81, "10.9.0.22:8082"))
		f.runOn(d.Node, f.checkd, "reload")
	}
	for _, d := range f.lab.Directors {
		f.runOn(d.Node, "ipvsadm", "-C")
		f.startChecker(d, "checkd", f.writeFile(d.Name+"-checkd.toml", service(80, "10.9.0.21:8081")))
		f.startDirector(d)
	}
	d1, d2 := f.lab.Directors[0], f.lab.Directors[1]
	f.awaitAllBucketsServed()

	reload(d1)
	time.Sleep(2 * time.Second)
	f.assertServedBy("r1")
	f.awaitWeightsOn(d1, 81, "[0]")
	f.awaitCheckd(d1, showsText("10.9.0.22:8082 gets no clients until all directors"))

	reload(d2)
	f.awaitAllWeights(81, "[1]")
	time.Sleep(time.Second) // By then the audit has reached the other service too.
	f.assertServedBy("r2")
}
