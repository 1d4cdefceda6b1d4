package checker

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"saru/health"
)

func TestTCPWithRedis(t *testing.T) {
	newSite(t)
	ask := func(send, expect string) *health.TargetCheck {
		return probe("tcp", ":6379", &health.TCP{Send: send, Expect: expect})
	}
	redis := serve(t, ask("PING\n", `^\+PONG$`), "exec redis-server --rename-command AUTH LOGIN")
	passes(t, ask("PING\n", ""))
	passes(t, ask("INFO replication\n", "^role:master$"))
	fails(t, ask("INFO replication\n", "^role:slave$"), "no match")
	fails(t, ask("", ""), "closed the connection")
	fails(t, ask("AUTH ann sesame\n", "OK"), `'ann' '\*\*\*'`)
	redis.hangAndDie()
}

func TestSMTPWithExim(t *testing.T) {
	newLargeSite(t)
	exim := serve(t, probe("smtp", ":25", &health.SMTP{}), "exec exim4 -C $PWD/exim.conf -bdf")
	passes(t, probe("smtp", ":25", &health.SMTP{Helo: "old.test"}))
	fails(t, probe("smtp", ":25", &health.SMTP{Helo: "banned.test"}), "^HELO.*550")
	fails(t, probe("smtp", ":26", &health.SMTP{}), "^greeting.*451")
	passes(t, probe("smtp", ":587", &health.SMTP{StartTLS: true}))
	fails(t, probe("smtp", ":25", &health.SMTP{StartTLS: true}), "^STARTTLS.*503")
	fails(t, probe("smtp", ":587", &health.SMTP{StartTLS: true, Helo: "old.test"}), "^EHLO.*550")
	fails(t, probe("smtp", ":587", &health.SMTP{StartTLS: true, TLS: verifying("expired")}), "^TLS handshake.*not expired.test")
	exim.hangAndDie(probe("submission", "[::1]:587", &health.SMTP{}), probe("submission", ":587", &health.SMTP{StartTLS: true, TLS: verifying("good")}))
}

func TestMailboxesWithDovecot(t *testing.T) {
	newLargeSite(t)
	dovecot := serve(t, probe("pop", ":110", &health.Mailbox{}), "exec dovecot -F -c dovecot.conf")
	var logins []*health.TargetCheck
	for kind, port := range map[string]string{"pop": ":110", "pops": ":995", "imap": ":143", "imaps": ":993"} {
		passes(t, probe(kind, port, &health.Mailbox{}))
		logins = append(logins, probe(kind, port, &health.Mailbox{User: "ann", Password: password}))
		if strings.HasSuffix(kind, "s") {
			passes(t, probe(kind, port, &health.Mailbox{TLS: verifying("good")}))
			fails(t, probe(kind, port, &health.Mailbox{TLS: verifying("expired")}), "has expired")
		} else {
			logins = append(logins, probe(kind, port, &health.Mailbox{User: "ann", PasswordFile: secretFile(t, password), StartTLS: true, TLS: verifying("good")}))
			fails(t, probe(kind, port, &health.Mailbox{StartTLS: true, TLS: verifying("expired")}), "^TLS handshake.*has expired")
			fails(t, probe(kind, port, &health.Mailbox{User: "ann", Password: wrong}), "^login.*Authentication failed")
			fails(t, probe(kind, port, &health.Mailbox{User: "broken", Password: password}), "^login")
		}
	}
	fails(t, probe("imap", ":110", &health.Mailbox{}), "^greeting")
	fails(t, probe("pop", ":143", &health.Mailbox{}), "^greeting")
	passes(t, withProxy("v2", probe("imap", ":144", &health.Mailbox{User: "ann", Password: password, StartTLS: true})))
	fails(t, probe("imap", ":144", &health.Mailbox{}), silence)
	dovecot.hangAndDie(logins...)
}

func TestNNTPWithSn(t *testing.T) {
	newLargeSite(t)
	const inetd = "exec socat TCP-LISTEN:119,fork,reuseaddr EXEC:snntpd"
	sn := serve(t, probe("nntp", ":119", &health.Plain{}), "mkdir news; export SNROOT=$PWD/news; "+inetd)
	must(t, os.Rename(site+"/news", site+"/lost"))
	fails(t, sn.healthy, "^greeting")
	must(t, os.Rename(site+"/lost", site+"/news"))
	sn.hangAndDie()
}

func TestFTPWithVsftpd(t *testing.T) {
	newLargeSite(t)
	const start = "exec vsftpd vsftpd.conf "
	file := &health.FTP{User: "ftp", Password: password, Path: "nginx.conf", Expect: "daemon off"}
	vsftpd := serve(t, probe("ftp", ":21", file), largeFile+start)
	passes(t, probe("ftp", ":21", &health.FTP{Path: "large"}))
	fails(t, probe("ftp", ":21", &health.FTP{Password: wrong}), "^login.*530")
	fails(t, probe("ftp", ":21", &health.FTP{Path: "missing"}), "^RETR.*550")
	fails(t, probe("ftp", ":21", &health.FTP{Path: "nginx.conf", Expect: "daemon on"}), "no match")

	serve(t, probe("ftp", ":22", file), start+"-olisten_port=22 -ocmds_denied=EPSV -opasv_address=192.0.2.1")
	serve(t, probe("ftp", "[::1]:23", file), start+"-olisten_port=23 -olisten=NO -olisten_ipv6=YES")
	serve(t, probe("ftp", ":24", &health.FTP{}), start+"-olisten_port=24 -opasv_enable=NO")
	fails(t, probe("ftp", ":24", file), "^passive mode")

	// By default vsftpd refuses a data connection that does not resume the session.
	const secure = start + "-ossl_enable=YES -oallow_anon_ssl=YES -oforce_anon_logins_ssl=YES -oforce_anon_data_ssl=YES "
	protected := health.FTP{User: "ftp", PasswordFile: secretFile(t, password), Path: "nginx.conf", Expect: "daemon off", StartTLS: true}
	serve(t, probe("ftp", ":990", &protected), secure+"-olisten_port=990 -orsa_cert_file=$PWD/expired.pem")
	protected.TLS = verifying("good")
	serve(t, probe("ftp", ":991", &protected), secure+"-olisten_port=991 -orsa_cert_file=$PWD/good.pem")
	passes(t, probe("ftp", ":991", &health.FTP{Path: "large", StartTLS: true}))
	fails(t, probe("ftp", ":991", file), "^login.*530")
	fails(t, probe("ftp", ":990", &protected), "^TLS handshake")
	fails(t, probe("ftp", ":21", &protected), "^AUTH TLS.*530")
	vsftpd.hangAndDie()
}

func TestLDAPWithSlapd(t *testing.T) {
	newLargeSite(t)
	const ann = "cn=ann,o=test"
	search := func(p health.LDAP) *health.TargetCheck { return probe("ldap", ":389", &p) }
	slapd := serve(t, search(health.LDAP{User: ann, Password: password, Base: "o=test", Expect: "^o=test$"}), `
		printf 'dn: o=test\nobjectClass: organization\n' | slapadd -f slapd.conf
		exec slapd -d 0 -f slapd.conf -h 'ldap:/// ldaps:///'`)
	fails(t, search(health.LDAP{User: ann, Password: wrong}), "^bind.*Invalid Credentials")
	fails(t, search(health.LDAP{Base: "o=test"}), "0 entries")
	fails(t, search(health.LDAP{Base: "o=other"}), "No Such Object")
	fails(t, search(health.LDAP{Expect: "other"}), "no match")
	fails(t, probe("ldaps", ":636", &health.LDAP{TLS: verifying("expired")}), "has expired")
	fails(t, search(health.LDAP{StartTLS: true, TLS: verifying("expired")}), "^TLS handshake.*has expired")
	slapd.hangAndDie(probe("ldaps", ":636", &health.LDAP{}), search(health.LDAP{User: ann, PasswordFile: secretFile(t, password), Base: "o=test", StartTLS: true}))
}

func TestDNSWithUnbound(t *testing.T) {
	newLargeSite(t)
	ask := func(p health.DNS) *health.TargetCheck { return probe("dns", ":53", &p) }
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
		passes(t, ask(p))
	}
	fails(t, ask(health.DNS{Name: "www.test", Expect: "www"}), "no match")
	fails(t, ask(health.DNS{Name: "www.test", Type: "SRV", Expect: "."}), "nothing")
	fails(t, ask(health.DNS{Name: "missing.test"}), "NXDOMAIN")
	fails(t, ask(health.DNS{Name: "refused.test"}), "REFUSED")
	fails(t, ask(health.DNS{Name: "dropped.test"}), silence)

	const rootSOA = "abcd" + "0100" + "0001000000000000" + "00" + "00060001"
	passes(t, probe("udp", ":53", &health.UDP{Payload: rootSOA, ExpectHex: "abcd 8xx0"}))
	fails(t, probe("udp", ":53", &health.UDP{Payload: rootSOA, ExpectHex: "abcd 8xx3"}), "no match for expect_hex in: abcd8")
	exchange := health.Step{SendHex: "0011" + rootSOA, ExpectHex: "xxxx abcd 8xx0"}
	passes(t, inSteps(":53", nil, exchange, exchange))
	unbound.hangAndDie(probe("dns", "[::1]:53", &health.DNS{TCP: true}), probe("udp", ":53", &health.UDP{Payload: rootSOA, Expect: "ann"}))
}

// The server takes each user's name with an exclamation mark as the password.
func TestRADIUSWithFreeRADIUS(t *testing.T) {
	newLargeSite(t)
	login := func(user, password, secret string) *health.TargetCheck {
		return probe("radius", ":1812", &health.RADIUS{User: user, Password: password, Secret: secret})
	}
	radius := serve(t, login("ann", "ann!", "shared"), "exec freeradius -f -l stdout -d $PWD")
	for _, length := range []int{16, 17, 128} {
		user := strings.Repeat("a", length-1)
		passes(t, login(user, user+"!", "shared"))
	}
	fails(t, login("ann", wrong, "shared"), "Access-Reject")
	fails(t, login("ann", "", "shared"), "Access-Reject")
	fails(t, login("ann", "ann!", wrong), silence)
	radius.hangAndDie(probe("radius", ":1812", &health.RADIUS{User: "ann", PasswordFile: secretFile(t, "ann!"), SecretFile: secretFile(t, "shared")}))
}

func TestSIPWithSIPp(t *testing.T) {
	newLargeSite(t)
	const start = "sed 's/200 OK/%[1]s/' sipp.xml >%[2]s.xml; exec sipp -nostdin -sf %[2]s.xml -i 127.0.0.1 -p %[2]s -t %[3]s >/dev/null"
	serve(t, probe("sip", ":5060", &health.SIP{}), fmt.Sprintf(start, "200 OK", "5060", "u1")).hangAndDie()
	serve(t, probe("sip", ":5061", &health.SIP{User: "ann@sip.test", TCP: true}), fmt.Sprintf(start, "200 Fine", "5061", "t1"))
	for _, c := range []struct{ port, status, cause string }{{"5062", "503 Busy", "503 Busy"}, {"5063", "183 Progress", silence}} {
		serve(t, inHaste(probe("udp", ":"+c.port, &health.UDP{})), fmt.Sprintf(start, c.status, c.port, "u1"))
		fails(t, probe("sip", ":"+c.port, &health.SIP{}), c.cause)
	}
	passes(t, probe("sip", ":5062", &health.SIP{Status: "200 500-699"}))
	fails(t, probe("sip", ":5062", &health.SIP{Status: "200 401 404"}), "503 Busy")
}
