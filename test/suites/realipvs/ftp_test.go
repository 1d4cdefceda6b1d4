package realipvs

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// Several clients download by FTP under LVS-NAT, in each mode, while two directors lose their
// power one after the other. Every file arrives intact. The control connections are idle
// meanwhile, and still deliver the server's final reply.
func TestFTPTransfersSurvivePowerCuts(t *testing.T) {
	need.Long(t)
	s, all, file := startTransfers(t)
	flow := fmt.Sprintf("tcp %v:40000 %v:%d", s.lab.Clients[0].Addr, s.lab.Topology.VIP, ftpPort)
	for range 2 {
		owner, e := s.ownerOf(flow)
		if e.Sense != "src-addr" {
			t.Errorf("FTP is explained as %+v", e)
		}
		if open := countRunning(all); open != len(all) {
			t.Errorf("only %d of %d files were on their way when %s lost its power", open, len(all), owner.Name)
		}
		s.powerCut(owner)
		// Let the transfers run for a while.
		time.Sleep(5 * time.Second)
	}
	s.awaitDownloads(all, file)
}

// Files arrive when a new division moves their transfers to another director.
func TestFTPTransfersSurviveDivisionChange(t *testing.T) {
	need.Long(t)
	// TestSIPCallsKeepTheirServerWhenDivisionChanges has this change, and TestFTPTransfersSurvivePowerCuts
	// moves transfers.
	need.Variation(t)
	s, all, file := startTransfers(t)
	s.moveClientsToOneDirector("tcp", ftpPort)
	if open := countRunning(all); open != len(all) {
		t.Errorf("only %d of %d transfers outlasted the change", open, len(all))
	}
	s.awaitDownloads(all, file)
}

func startTransfers(t *testing.T) (s *ipvsCluster, all []download, file []byte) {
	// The reply to PASV names the server's address, which IPVS replaces with the VIP. Both
	// must have the same length in text. Otherwise IPVS would have to adjust sequence numbers,
	// and only one director's connection tracking would know that.
	vip := netip.MustParseAddr("10.9.0.99")
	s = newIPVSCluster(t, lab.Topology{
		Name: "ftp", Directors: 3, RealServers: 2, Clients: 3, VIP: vip, Gateway: insideGateway,
		Services: []lab.Service{{Proto: "tcp", Port: ftpPort, Forward: lab.Masq}},
	}, clusterOptions{
		shareConfig: insideConfig, modules: []string{"ip_vs_ftp"}, checkReady: hasDividedServices(2),
		sysctls: map[string]string{"net.ipv4.vs.conntrack": "1", "net.netfilter.nf_conntrack_tcp_be_liberal": "1"},
	})
	const size = 1000 << 10
	file = make([]byte, size)
	rand.NewChaCha8([32]byte{2}).Read(file)
	s.serveFTP(file)
	s.awaitAllBucketsServed()

	for _, client := range s.lab.Clients {
		for mode, options := range map[string]string{
			"EPSV": "", "PASV": "--disable-epsv", "EPRT": "--ftp-port -", "PORT": "--ftp-port - --disable-eprt",
		} {
			all = append(all, s.startDownload(client, mode+" of "+client.Name, fmt.Sprintf("%s ftp://%v/file", options, vip)))
		}
	}
	s.awaitConnCount("all connections", 2*len(all), func(c lab.Conn) bool {
		return c.Proto == "TCP" && c.State == "ESTABLISHED" && c.Client.Port() != 0
	})
	return s, all, file
}

// A client's data connection must reach the server of its session, also through a director that has
// no template for it. Each server sends its name, on port 21 and on a passive port.
func TestFTPServiceOfInitKeepsEachClientsServerAfterAFailover(t *testing.T) {
	need.Long(t)
	need.Variation(t)
	const passivePort = 30000
	s := newIPVSCluster(t, lab.Topology{Name: "ftpinit", Directors: 2, RealServers: 2, Clients: 8},
		clusterOptions{manualStart: true, modules: []string{"ip_vs_mh"}})
	for _, r := range s.lab.RealServers {
		for _, port := range []uint16{ftpPort, passivePort} {
			s.must(r.Do(func() error {
				ln, err := net.Listen("tcp4", fmt.Sprint(":", port))
				if err == nil {
					s.serveConns(ln, func(c net.Conn) { io.WriteString(c, r.Name) })
				}
				return err
			}))
		}
	}
	s.must(s.cluster.SetUp(t.Context(), "--address", fmt.Sprint(s.lab.Topology.VIP, ":", ftpPort), "--servers", "10.9.0.21,10.9.0.22"))
	for _, d := range s.lab.Directors {
		for _, daemon := range []string{"syncd", "saru"} {
			s.must(s.cluster.Of(d).Set(daemon, s.socketKeys(d, daemon)))
		}
		for _, daemon := range []string{"checkd", "syncd", "saru"} {
			s.must(s.cluster.Of(d).StartDaemon(t.Context(), daemon))
		}
	}
	s.awaitHealth("the start", waitTimeout, 0, allServe(2))

	askName := func(client *lab.Node, port uint16) (name string) {
		s.must(client.Do(func() error {
			c, err := net.DialTimeout("tcp4", fmt.Sprint(s.lab.Topology.VIP, ":", port), waitTimeout)
			if err != nil {
				return err
			}
			defer c.Close()
			text, err := io.ReadAll(c)
			name = string(text)
			return err
		}))
		return name
	}
	clientsByServer := map[string][]*lab.Node{}
	for _, client := range s.lab.Clients {
		server := askName(client, ftpPort)
		clientsByServer[server] = append(clientsByServer[server], client)
	}
	if len(clientsByServer) != 2 {
		t.Fatalf("%d servers have clients", len(clientsByServer))
	}
	// In this order, a scheduler that balances cannot give the old servers by chance.
	assertSameServers := func(when string) {
		for want, clients := range clientsByServer {
			for _, client := range clients {
				if got := askName(client, passivePort); got != want {
					t.Errorf("%s: %s has its session on %s, and its data connection on %s", when, client.Name, want, got)
				}
			}
		}
	}
	assertSameServers("before the failover")
	s.must(s.lab.Directors[0].PowerCut())
	assertSameServers("after the failover")
}
