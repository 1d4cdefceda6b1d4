package main

import "testing"

func TestHealthNamesServicesOfCheckdOutsideTheShares(t *testing.T) {
	d := newDirectors(t, 1)[0]
	d.setJoin(d)
	d.startAll()
	d.awaitHealth(0, directorsServe(1, 1))
	plain := d.read("checkd")
	d.exec("ip", "address", "add", "10.9.0.77/24", "dev", "eth0")
	service := func(listen string) string {
		return "[[service]]\nlisten = '" + listen + ":80'\nservers = '10.9.0.21'\n"
	}
	d.write("checkd", plain+service("10.9.0.110")+service("10.9.0.77"))
	d.checkOutput("reload", 0, "^WARNING: 10.9.0.110 is in no share; ")
	d.awaitExit("health", 1, "no share and no interface has 10.9.0.110)")

	d.editOwnConfig("expect =", "unmatched = ['10.9.0.110:80']\nexpect =")
	d.checkOutput("reload", 2, "use an address without a port")
	d.editOwnConfig("10.9.0.110:80", "10.9.0.110")
	d.checkOutput("reload", 0, "^saru +reloaded: control.unmatched")
	d.awaitHealth(0, directorsServe(1, 1))

	// A service that is down counts, although its address is intended.
	d.write("checkd", plain+service("10.9.0.110")+"check = 'port'\n[check.port]\nconnect = {}\ninterval = '200ms'\ntimeout = '200ms'\n")
	d.checkOutput("reload", 0, "^saru")
	d.awaitExit("health", 1, "clients of tcp 10.9.0.110:80 may get no answer")
	d.write("checkd", plain)
	d.checkOutput("reload", 0, "")
	d.awaitHealth(0, directorsServe(1, 1))
}

func TestCheckAndPushWarnOfAddressesThatOnlyOneFileHas(t *testing.T) {
	l, d1, _, _ := newPushLab(t)
	l.edit(d1, `target = "local"`, "")
	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.write(d1, "/etc/saru/checkd.toml", "[[service]]\nlisten = ['10.9.0.100:80', '10.9.0.110:80']\nservers = '10.9.0.21'\n")
	const warning = "10.9.0.101 has no service; 10.9.0.110 is in no share"
	// The status of the check depends on whether the kernel has IPVS.
	l.expect(d1, "saru check || true", 0, "^WARNING .*"+warning)
	l.expectNoChange(d1, pushLine+" --dry_run", 0, `\AWARNING: `+warning, "would write")
	l.expect(d1, pushLine, 0, `\AWARNING: `+warning, "wrote .*checkd.toml")
}
