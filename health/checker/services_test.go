package checker

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"saru/health"
	"saru/test/lib/need"
)

func TestTCPWithRedis(t *testing.T) {
	need.Packages(t, "redis-server")
	newSite(t)
	ask := func(send, expect string) *health.TargetCheck {
		return newCheck("tcp", ":6379", &health.TCP{Send: send, Expect: expect})
	}
	redis := serve(t, ask("PING\n", `^\+PONG$`), "exec redis-server --rename-command AUTH LOGIN")
	expectPass(t, ask("PING\n", ""))
	expectPass(t, ask("INFO replication\n", "^role:master$"))
	expectFailure(t, ask("INFO replication\n", "^role:slave$"), "no match")
	expectFailure(t, ask("", ""), "closed the connection")
	expectFailure(t, ask("AUTH ann sesame\n", "OK"), `'ann' '\*\*\*'`)
	redis.testHangAndDeath()
}

func TestSMTPWithExim(t *testing.T) {
	need.Packages(t, "exim4-daemon-light")
	newLargeSite(t)
	exim := serve(t, newCheck("smtp", ":25", &health.SMTP{}), "exec exim4 -C $PWD/exim.conf -bdf")
	expectPass(t, newCheck("smtp", ":25", &health.SMTP{Helo: "old.test"}))
	expectFailure(t, newCheck("smtp", ":25", &health.SMTP{Helo: "banned.test"}), "^HELO.*550")
	expectFailure(t, newCheck("smtp", ":26", &health.SMTP{}), "^greeting.*451")
	expectPass(t, newCheck("smtp", ":587", &health.SMTP{StartTLS: true}))
	expectFailure(t, newCheck("smtp", ":25", &health.SMTP{StartTLS: true}), "^STARTTLS.*503")
	expectFailure(t, newCheck("smtp", ":587", &health.SMTP{StartTLS: true, Helo: "old.test"}), "^EHLO.*550")
	expectFailure(t, newCheck("smtp", ":587", &health.SMTP{StartTLS: true, TLS: verifyingTLS("expired")}), "^TLS handshake.*not expired.test")
	exim.testHangAndDeath(newCheck("submission", "[::1]:587", &health.SMTP{}), newCheck("submission", ":587", &health.SMTP{StartTLS: true, TLS: verifyingTLS("good")}))
}

func TestMailboxesWithDovecot(t *testing.T) {
	need.Packages(t, "dovecot-imapd", "dovecot-pop3d")
	newLargeSite(t)
	// Versions 2.3 and 2.4 cannot read each other's configuration.
	dovecot := serve(t, newCheck("pop", ":110", &health.Mailbox{}), "exec dovecot -F -c dovecot-$(dovecot --version | cut -d. -f1,2).conf")
	var logins []*health.TargetCheck
	for kind, port := range map[string]string{"pop": ":110", "pops": ":995", "imap": ":143", "imaps": ":993"} {
		expectPass(t, newCheck(kind, port, &health.Mailbox{}))
		logins = append(logins, newCheck(kind, port, &health.Mailbox{User: "ann", Password: password, TLS: anyCertificate()}))
		if strings.HasSuffix(kind, "s") {
			expectPass(t, newCheck(kind, port, &health.Mailbox{TLS: verifyingTLS("good")}))
			expectFailure(t, newCheck(kind, port, &health.Mailbox{TLS: verifyingTLS("expired")}), "has expired")
		} else {
			logins = append(logins, newCheck(kind, port, &health.Mailbox{User: "ann", PasswordFile: secretFile(t, password), StartTLS: true, TLS: verifyingTLS("good")}))
			expectFailure(t, newCheck(kind, port, &health.Mailbox{StartTLS: true, TLS: verifyingTLS("expired")}), "^TLS handshake.*has expired")
			expectFailure(t, newCheck(kind, port, &health.Mailbox{User: "ann", Password: wrongPassword}), "^login.*Authentication failed")
			expectFailure(t, newCheck(kind, port, &health.Mailbox{User: "broken", Password: password}), "^login")
		}
	}
	expectFailure(t, newCheck("imap", ":110", &health.Mailbox{}), "^greeting")
	expectFailure(t, newCheck("pop", ":143", &health.Mailbox{}), "^greeting")
	expectPass(t, withProxy("v2", newCheck("imap", ":144", &health.Mailbox{User: "ann", Password: password, StartTLS: true, TLS: anyCertificate()})))
	expectFailure(t, newCheck("imap", ":144", &health.Mailbox{}), timeoutCause)
	dovecot.testHangAndDeath(logins...)
}

func TestNNTPWithSn(t *testing.T) {
	need.Packages(t, "sn", "socat")
	newLargeSite(t)
	const inetd = "exec socat TCP-LISTEN:119,fork,reuseaddr EXEC:snntpd"
	sn := serve(t, newCheck("nntp", ":119", &health.Plain{}), "mkdir news; export SNROOT=$PWD/news; "+inetd)
	must(t, os.Rename(site+"/news", site+"/lost"))
	expectFailure(t, sn.healthy, "^greeting")
	must(t, os.Rename(site+"/lost", site+"/news"))
	sn.testHangAndDeath()
}

func TestFTPWithVsftpd(t *testing.T) {
	need.Packages(t, "vsftpd")
	newLargeSite(t)
	const start = "exec vsftpd vsftpd.conf "
	file := &health.FTP{User: "ftp", Password: password, Path: "nginx.conf", Expect: "daemon off"}
	vsftpd := serve(t, newCheck("ftp", ":21", file), largeFile+start)
	expectPass(t, newCheck("ftp", ":21", &health.FTP{Path: "large"}))
	expectFailure(t, newCheck("ftp", ":21", &health.FTP{Password: wrongPassword}), "^login.*530")
	expectFailure(t, newCheck("ftp", ":21", &health.FTP{Path: "missing"}), "^RETR.*550")
	expectFailure(t, newCheck("ftp", ":21", &health.FTP{Path: "nginx.conf", Expect: "daemon on"}), "no match")

	serve(t, newCheck("ftp", ":22", file), start+"-olisten_port=22 -ocmds_denied=EPSV -opasv_address=192.0.2.1")
	serve(t, newCheck("ftp", "[::1]:23", file), start+"-olisten_port=23 -olisten=NO -olisten_ipv6=YES")
	serve(t, newCheck("ftp", ":24", &health.FTP{}), start+"-olisten_port=24 -opasv_enable=NO")
	expectFailure(t, newCheck("ftp", ":24", file), "^passive mode")

	// By default vsftpd refuses a data connection that does not resume the session.
	const secure = start + "-ossl_enable=YES -oallow_anon_ssl=YES -oforce_anon_logins_ssl=YES -oforce_anon_data_ssl=YES "
	protected := health.FTP{User: "ftp", PasswordFile: secretFile(t, password), Path: "nginx.conf", Expect: "daemon off", StartTLS: true, TLS: anyCertificate()}
	serve(t, newCheck("ftp", ":990", &protected), secure+"-olisten_port=990 -orsa_cert_file=$PWD/expired.pem")
	protected.TLS = verifyingTLS("good")
	serve(t, newCheck("ftp", ":991", &protected), secure+"-olisten_port=991 -orsa_cert_file=$PWD/good.pem")
	byDefault := protected
	byDefault.TLS = &health.TLS{Name: "good.test", CA: site + "/good.pem"}
	expectPass(t, newCheck("ftp", ":991", &byDefault))
	expectOutcome(t, newCheck("ftp", ":990", &byDefault), Inconclusive, "not verified")
	expectPass(t, newCheck("ftp", ":991", &health.FTP{Path: "large", StartTLS: true}))
	expectFailure(t, newCheck("ftp", ":991", file), "^login.*530")
	expectFailure(t, newCheck("ftp", ":990", &protected), "^TLS handshake")
	expectFailure(t, newCheck("ftp", ":21", &protected), "^AUTH TLS.*530")
	vsftpd.testHangAndDeath()
}

func TestLDAPWithSlapd(t *testing.T) {
	need.Packages(t, "slapd")
	newLargeSite(t)
	const ann = "cn=ann,o=test"
	search := func(p health.LDAP) *health.TargetCheck { return newCheck("ldap", ":389", &p) }
	slapd := serve(t, search(health.LDAP{User: ann, Password: password, Base: "o=test", Expect: "^o=test$"}), `
		printf 'dn: o=test\nobjectClass: organization\n' | slapadd -f slapd.conf
		exec slapd -d 0 -f slapd.conf -h 'ldap:/// ldaps:///'`)
	expectFailure(t, search(health.LDAP{User: ann, Password: wrongPassword}), "^bind.*Invalid Credentials")
	expectFailure(t, search(health.LDAP{Base: "o=test"}), "0 entries")
	expectFailure(t, search(health.LDAP{Base: "o=other"}), "No Such Object")
	expectFailure(t, search(health.LDAP{Expect: "other"}), "no match")
	expectFailure(t, newCheck("ldaps", ":636", &health.LDAP{TLS: verifyingTLS("expired")}), "has expired")
	expectFailure(t, search(health.LDAP{StartTLS: true, TLS: verifyingTLS("expired")}), "^TLS handshake.*has expired")
	slapd.testHangAndDeath(newCheck("ldaps", ":636", &health.LDAP{}), search(health.LDAP{User: ann, PasswordFile: secretFile(t, password), Base: "o=test", StartTLS: true, TLS: anyCertificate()}))
}

func TestDNSWithUnbound(t *testing.T) {
	need.Packages(t, "unbound")
	newLargeSite(t)
	ask := func(p health.DNS) *health.TargetCheck { return newCheck("dns", ":53", &p) }
	unbound := serve(t, ask(health.DNS{Type: "SOA"}), `
		seq -f 'local-data: "truncated.test. TXT text%g"' 99 >>unbound.conf
		exec unbound -d -c $PWD/unbound.conf`)
	for _, p := range []health.DNS{
		{Name: "www.test", Expect: "^192.0.2.2$"},
		{Name: "www.test.", Type: "AAAA", Expect: "^2001:db8::1$"},
		{Name: "www.test", Type: "MX", Expect: `^10 mail\.test\.$`},
		{Name: "192.0.2.1", Expect: `^www\.test$`},
		{Name: "truncated.test", Type: "TXT", Expect: "^text99$"},
	} {
		expectPass(t, ask(p))
	}
	expectFailure(t, ask(health.DNS{Name: "www.test", Expect: "www"}), "no match")
	expectFailure(t, ask(health.DNS{Name: "www.test", Type: "SRV", Expect: "."}), "nothing")
	expectFailure(t, ask(health.DNS{Name: "missing.test"}), "NXDOMAIN")
	expectFailure(t, ask(health.DNS{Name: "refused.test"}), "REFUSED")
	expectFailure(t, ask(health.DNS{Name: "dropped.test"}), timeoutCause)

	const rootSOA = "abcd" + "0100" + "0001000000000000" + "00" + "00060001"
	expectPass(t, newCheck("udp", ":53", &health.UDP{Payload: rootSOA, ExpectHex: "abcd 8xx0"}))
	expectFailure(t, newCheck("udp", ":53", &health.UDP{Payload: rootSOA, ExpectHex: "abcd 8xx3"}), "no match for expect_hex in: abcd8")
	exchange := health.Step{SendHex: "0011" + rootSOA, ExpectHex: "xxxx abcd 8xx0"}
	expectPass(t, stepsCheckOf(":53", nil, exchange, exchange))
	unbound.testHangAndDeath(newCheck("dns", "[::1]:53", &health.DNS{TCP: true}), newCheck("udp", ":53", &health.UDP{Payload: rootSOA, Expect: "ann"}))
}

// The server takes each user's name with an exclamation mark as the password.
func TestRADIUSWithFreeRADIUS(t *testing.T) {
	need.Packages(t, "freeradius")
	newLargeSite(t)
	login := func(user, password, secret string) *health.TargetCheck {
		return newCheck("radius", ":1812", &health.RADIUS{User: user, Password: password, Secret: secret})
	}
	radius := serve(t, login("ann", "ann!", "shared"), "exec freeradius -f -l stdout -d $PWD")
	for _, length := range []int{16, 17, 128} {
		user := strings.Repeat("a", length-1)
		expectPass(t, login(user, user+"!", "shared"))
	}
	expectFailure(t, login("ann", wrongPassword, "shared"), "Access-Reject")
	expectFailure(t, login("ann", "", "shared"), "Access-Reject")
	expectFailure(t, login("ann", "ann!", wrongPassword), timeoutCause)
	radius.testHangAndDeath(newCheck("radius", ":1812", &health.RADIUS{User: "ann", PasswordFile: secretFile(t, "ann!"), SecretFile: secretFile(t, "shared")}))
}

func TestSIPWithSIPp(t *testing.T) {
	need.Packages(t, "sip-tester")
	newLargeSite(t)
	const start = "sed 's/200 OK/%[1]s/' sipp.xml >%[2]s.xml; exec sipp -nostdin -sf %[2]s.xml -i 127.0.0.1 -p %[2]s -t %[3]s >/dev/null"
	serve(t, newCheck("sip", ":5060", &health.SIP{}), fmt.Sprintf(start, "200 OK", "5060", "u1")).testHangAndDeath()
	serve(t, newCheck("sip", ":5061", &health.SIP{User: "ann@sip.test", TCP: true}), fmt.Sprintf(start, "200 Fine", "5061", "t1"))
	for _, c := range []struct{ port, status, cause string }{{"5062", "503 Busy", "503 Busy"}, {"5063", "183 Progress", timeoutCause}} {
		serve(t, withShortTimeout(newCheck("udp", ":"+c.port, &health.UDP{})), fmt.Sprintf(start, c.status, c.port, "u1"))
		expectFailure(t, newCheck("sip", ":"+c.port, &health.SIP{}), c.cause)
	}
	expectPass(t, newCheck("sip", ":5062", &health.SIP{Status: "200 500-699"}))
	expectFailure(t, newCheck("sip", ":5062", &health.SIP{Status: "200 401 404"}), "503 Busy")
}
