package read_test

import (
	"testing"

	"saru/test/lib/fixture/setuptest"
)

func TestAddressesTakeProtocolsAndBothFamilies(t *testing.T) {
	m := setuptest.NewMachine(nil)
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/UDP 10.9.0.100:53/tcp", "10.9.0.21"),
		`addresses = ["10.9.0.100"]`, "listen = ['10.9.0.100:53'] protocol = 'udp' check = ['udp-1', 'path']", "listen = ['10.9.0.100:53'] check = ['connect-2', 'path']")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/udp", "10.9.0.21"), "udp = {}", "!empty datagrams")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/udp", "10.9.0.21:5300"), "udp = {payload = '0001", "!empty datagrams")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:514/udp", "10.9.0.21"), "udp = {}", "empty datagrams")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:99/sctp", "10.9.0.21"), "protocol = 'sctp' check = ['path']", "no check speaks SCTP")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100/udp", "10.9.0.21"), "error", "a protocol needs a port")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100/24:80", "10.9.0.21"), "error", "either a prefix length or a port")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/upd", ""), "error", "tcp, udp or sctp")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/24", ""), "error", "either a prefix length or a port")
	r := setuptest.RequestFor("10.9.0.100:80 [2001:db8::100]:80", "10.9.0.21-22 2001:db8::21")
	r.Interface = "eth0"
	setuptest.CheckNewCluster(t, m, r, "servers = [ '10.9.0.21-22' ]", "# on 2001:db8::21 ip address replace 2001:db8::100/128 dev lo")
}

func TestServersThatCannotGetClientsAreNamed(t *testing.T) {
	m := setuptest.NewMachine(nil)
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:80", "10.9.0.21 192.168.6.21:80"), "!TO DO")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:80", "10.9.0.21 10.7.0.21"), "TO DO: direct routing cannot reach 10.7.0.21:")
	r := setuptest.RequestFor("10.9.0.100:80", "192.168.6.21:8080")
	setuptest.CheckNewCluster(t, m, r, "TO DO: 192.168.6.21 gets clients on port 80, and only its check goes to 8080", "--gateway")
	r.NATGateway = "192.168.6.1"
	setuptest.CheckNewCluster(t, m, r, "!TO DO")
}

func TestFTPServiceKeepsEachClientOnItsServer(t *testing.T) {
	r := setuptest.RequestFor("10.9.0.100:80 10.9.0.100:21 10.9.0.101:21 10.9.0.100:443", "10.9.0.21 10.9.0.22")
	setuptest.CheckNewCluster(t, setuptest.NewMachine(nil), r,
		"listen = ['10.9.0.100:80', '10.9.0.100:443'] check =",
		"listen = ['10.9.0.100:21', '10.9.0.101:21'] scheduler = 'mh' persistent = '5m0s'")
}
