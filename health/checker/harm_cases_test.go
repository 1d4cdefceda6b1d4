package checker

import (
	"encoding/hex"
	"time"

	"saru/health"
	"saru/internal/check/checkspec"
)

// harmCases returns the cases by their servers. These keep their default limits.
func harmCases() map[string]harmCase {
	type checks = []*health.TargetCheck
	const closedPort = 1
	check := remoteCheck
	plain := new(health.Plain)
	untrusted := verifyingTLS("expired")
	mailbox := &health.Mailbox{User: "ann", Password: password, TLS: anyCertificate()}
	upgradedMailbox := &health.Mailbox{User: "ann", Password: password, StartTLS: true, TLS: anyCertificate()}
	wrongMailbox := &health.Mailbox{User: "ann", Password: wrongPassword, StartTLS: true, TLS: anyCertificate()}
	sql := func(password string, tls *health.TLS) *health.SQL {
		return &health.SQL{User: "ann", Password: password, Database: "shop", Query: "SELECT 1", TLS: tls}
	}
	curl := func(path string) *health.TargetCheck {
		return check("program", 80, &health.Program{Run: "/usr/bin/curl -sf --noproxy " + harmServer + " " + harmServer + path, Convention: health.Keepalived})
	}
	briefly := func(p *health.TargetCheck) *health.TargetCheck {
		return withChange(p, func(c *health.Check) { c.Timeout = 50 * time.Millisecond })
	}
	// With its default backlog, a stalled MariaDB would see too few checks to ban anybody.
	const mariadb = `sed -i s/127.0.0.1/%/ mariadb.sql
		options='--no-defaults --datadir=/run/data --innodb-log-file-size=8M'
		mariadb-install-db $options >/dev/null
		exec mariadbd $options --back-log=500 --user=root --socket=/run/socket --init-file=$PWD/mariadb.sql `
	return map[string]harmCase{
		"nginx": {
			script: "exec nginx -e stderr -c $PWD/nginx.conf",
			passing: checks{
				check("http", 80, &health.HTTP{}), check("https", 443, &health.HTTP{}), check("https", 8443, &health.HTTP{HTTP2: true}),
				check("connect", 80, plain), remotePathCheck("tcp", 80), check("ping", 0, &health.Ping{}), curl("/"),
			},
			refused: checks{
				check("http", 80, &health.HTTP{Path: "/private"}), check("https", 443, &health.HTTP{TLS: untrusted}),
				check("connect", closedPort, plain), remotePathCheck("tcp", closedPort), briefly(newCheck("ping", "10.78.0.3:0", &health.Ping{})), curl("/private"),
			},
		},
		"nginx-for-DNS": {
			script: `printf 'interface: 127.0.0.1@%s\n' 5301 5302 >>unbound.conf
				unbound -d -c $PWD/unbound.conf &
				until ss -Hlun | grep -q 5302; do sleep 0.1; done
				exec nginx -e stderr -c $PWD/dnsproxy.conf`,
			// A longer timeout would outlast the ten seconds for which nginx takes a server out.
			client: withChange(check("dns", 53, &health.DNS{Name: "www.test"}), func(c *health.Check) { c.Timeout = 3 * time.Second }),
			passing: checks{
				remotePathCheck("udp", 53), remotePathCheck("udp", 1053), briefly(check("udp", 53, &health.UDP{})), check("dns", 53, &health.DNS{Name: "www.test"}),
				// 'saru init' writes this check.
				briefly(check("udp", 1053, &health.UDP{Payload: hex.EncodeToString([]byte(checkspec.DNSQuery))})),
			},
			refused: checks{check("dns", 53, &health.DNS{Name: "refused.test"}), check("udp", closedPort, &health.UDP{})},
		},
		"tinyproxy": {
			script:  "nginx -e stderr -c $PWD/nginx.conf & sed -i /Listen/d tinyproxy.conf; exec tinyproxy -d -c tinyproxy.conf",
			passing: checks{check("http_proxy", 3128, &health.HTTP{Path: "http://127.0.0.1/"})},
			refused: checks{check("http_proxy", 3128, &health.HTTP{Path: "https://127.0.0.1:444/"})},
		},
		"etcd": {
			script:  "exec etcd --data-dir /run/etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://127.0.0.1:2379",
			passing: checks{check("grpc", 2379, &health.GRPC{})},
			refused: checks{check("grpc", 2379, &health.GRPC{Service: "missing"})},
		},
		"redis": {
			script:  "exec redis-server --requirepass sesame",
			passing: checks{stepsCheckOf(harmServer+":6379", nil, health.Step{Send: "AUTH sesame\r\n", Expect: "OK"})},
			refused: checks{check("tcp", 6379, &health.TCP{Send: "AUTH wrong\r\n", Expect: "OK"})},
		},
		"sshd": {
			// Penalties came with OpenSSH 9.8.
			script: `mkdir /run/sshd; ssh-keygen -q -t ed25519 -N '' -f key
				sshd="/usr/sbin/sshd -f /dev/null -h $PWD/key"; exempt=-oPerSourcePenaltyExemptList=` + harmDirector + `
				$sshd -t $exempt || exempt=
				exec $sshd -De $exempt`,
			advice:  "PerSourcePenaltyExemptList",
			passing: checks{check("tcp", 22, &health.TCP{Send: "SSH-2.0-check\r\n", Expect: "^SSH-"})},
			// Each connection's process outlives the check, and MaxStartups allows ten of them.
			pause: 250 * time.Millisecond,
			// sshd starts a program for each connection. A penalty would last 15 s or more.
			backlogTime: 6 * time.Second,
		},
		"exim": {
			script:  "sed -i /local_interfaces/d exim.conf; exec exim4 -C $PWD/exim.conf -bdf",
			passing: checks{check("smtp", 25, &health.SMTP{}), check("submission", 587, &health.SMTP{StartTLS: true})},
			refused: checks{check("smtp", 25, &health.SMTP{Helo: "banned.test"}), check("submission", 587, &health.SMTP{StartTLS: true, TLS: untrusted})},
		},
		"dovecot": {
			script:  "sed -i 's/^listen.*/listen = */; /login_trusted/d' dovecot-*.conf; exec dovecot -F -c dovecot-$(dovecot --version | cut -d. -f1,2).conf",
			passing: checks{check("imap", 143, upgradedMailbox), check("imaps", 993, mailbox), check("pop", 110, upgradedMailbox), check("pops", 995, mailbox)},
			refused: checks{
				withShortTimeout(check("imap", 143, wrongMailbox)), check("imaps", 993, &health.Mailbox{TLS: untrusted}),
				withShortTimeout(check("pop", 110, wrongMailbox)), check("pops", 995, &health.Mailbox{TLS: untrusted}),
			},
		},
		"sn": {
			script:  "mkdir news; SNROOT=/missing socat TCP-LISTEN:120,fork EXEC:snntpd & SNROOT=$PWD/news exec socat TCP-LISTEN:119,fork EXEC:snntpd",
			passing: checks{check("nntp", 119, plain)},
			refused: checks{check("nntp", 120, plain)},
		},
		"vsftpd": {
			script:  "exec vsftpd vsftpd.conf",
			passing: checks{check("ftp", 21, &health.FTP{Path: "nginx.conf"})},
			refused: checks{check("ftp", 21, &health.FTP{Password: wrongPassword}), check("ftp", 21, &health.FTP{Path: "missing"})},
		},
		"slapd": {
			script:  "exec slapd -d 0 -f slapd.conf -h 'ldap:/// ldaps:///'",
			passing: checks{check("ldap", 389, &health.LDAP{User: "cn=ann,o=test", Password: password}), check("ldaps", 636, &health.LDAP{})},
			refused: checks{check("ldap", 389, &health.LDAP{User: "cn=ann,o=test", Password: wrongPassword}), check("ldaps", 636, &health.LDAP{TLS: untrusted})},
		},
		"mariadb": {
			script:  mariadb + "--ssl-cert=$PWD/good.pem",
			passing: checks{check("mysql", 3306, sql(password, verifyingTLS("good"))), check("connect", 3306, plain), remotePathCheck("tcp", 3306)},
			refused: checks{check("mysql", 3306, sql(wrongPassword, nil)), check("mysql", 3306, sql(password, untrusted))},
		},
		"mariadb-without-TLS": {
			script:  mariadb + "--skip-ssl",
			passing: checks{check("mysql", 3306, sql(password, nil))},
			refused: checks{check("mysql", 3306, sql(password, &health.TLS{}))},
		},
		"mariadb-without-login": {
			script:  mariadb + "--skip-ssl --skip_name_resolve",
			advice:  "skip_name_resolve",
			client:  check("mysql", 3306, sql(password, nil)),
			passing: checks{check("tcp", 3306, &health.TCP{Expect: "MariaDB"})},
		},
		"postgresql": {
			script: `as="setpriv --reuid postgres --regid postgres --clear-groups $(ls -d /usr/lib/postgresql/*/bin | tail -1)"
				export PGDATA=/run/data
				tail -1 ftp.passwords >password
				$as/initdb --no-sync --no-locale -U ann -A scram-sha-256 --pwfile password
				echo CREATE DATABASE shop | $as/postgres --single postgres
				echo host all all all scram-sha-256 >>$PGDATA/pg_hba.conf
				exec $as/postgres -h 0.0.0.0 -k /run -c dynamic_shared_memory_type=sysv`,
			passing: checks{check("pgsql", 5432, sql(password, nil))},
			refused: checks{check("pgsql", 5432, sql(wrongPassword, nil)), check("pgsql", 5432, sql(password, untrusted))},
		},
		"freeradius": {
			script:  "sed -i 's/127.0.0.1/*/' radiusd.conf; exec freeradius -f -l stdout -d $PWD",
			passing: checks{check("radius", 1812, &health.RADIUS{User: "ann", Password: "ann!", Secret: "shared"})},
			refused: checks{check("radius", 1812, &health.RADIUS{User: "ann", Password: wrongPassword, Secret: "shared"})},
		},
		"sipp": {
			script: `sed 's/200 OK/503 Busy/' sipp.xml >busy.xml; sipp="sipp -nostdin -i ` + harmServer + `"
				$sipp -sf busy.xml -p 5062 -mp 7000 >/dev/null & exec $sipp -sf sipp.xml -p 5060 >/dev/null`,
			passing: checks{check("sip", 5060, &health.SIP{})},
			refused: checks{check("sip", 5062, &health.SIP{})},
		},
		// An agent is usually a script behind inetd or socat.
		"agent": {
			script:  "exec socat -U TCP-LISTEN:9999,fork EXEC:'echo up 50%'",
			passing: checks{check("agent", 9999, &health.Agent{})},
			refused: checks{check("agent", closedPort, &health.Agent{})},
		},
	}
}
