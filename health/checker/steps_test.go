package checker

import (
	"io"
	"net"
	"strings"
	"testing"

	"saru/health"
	"saru/test/lib/need"
)

func stepsCheckOf(target string, tls *health.TLS, steps ...health.Step) *health.TargetCheck {
	return newCheck("tcp", target, &health.TCP{Steps: &steps, TLS: tls})
}

func TestTCPDialogueWithRedis(t *testing.T) {
	need.Packages(t, "redis-server")
	newSite(t)
	login := health.Step{Send: "AUTH '${it}'\r\n", Expect: `^\+OK`, Reject: "^-"}
	ping := health.Step{Send: "PING\r\n", Expect: `^\+PONG$`}
	right := secretFile(t, password)
	redis := serve(t, withSecret(stepsCheckOf(":6379", nil, login, ping), right),
		"exec redis-server --requirepass '"+password+"' --tls-port 6380 --tls-cert-file good.pem --tls-key-file good.pem --tls-auth-clients no")
	secure := func(steps ...health.Step) *health.TargetCheck {
		return withSecret(stepsCheckOf(":6380", verifyingTLS("good"), append([]health.Step{login}, steps...)...), right)
	}
	info := health.Step{Send: "INFO replication\r\n", Expect: "^connected_slaves:0$"}
	expectPass(t, secure(info, health.Step{Expect: "^role:master$"}))
	expectPass(t, secure(health.Step{SendHex: "50494e47 0d0a", ExpectHex: "2b 5x xx"}))
	expectPass(t, newCheck("tcp", ":6380", &health.TCP{TLS: &health.TLS{}}))
	expectPass(t, newCheck("tcp", ":6380", &health.TCP{TLS: &health.TLS{}, Send: "PING\r\n", Expect: "NOAUTH"}))

	expectFailure(t, secure(health.Step{SendHex: "50494e47 0d0a", ExpectHex: "2d" + strings.Repeat("xx", 20)}), "^step 2: no match for expect_hex in: 2b504f4e470d0a$")
	expectFailure(t, withSecret(stepsCheckOf(":6379", nil, login, ping), secretFile(t, wrongPassword)), "^step 1.*WRONGPASS")
	expectFailure(t, withSecret(stepsCheckOf(":6379", nil, health.Step{Send: "LOGIN '${it}'\r\n", Expect: "OK", Reject: "^-"}), right), `unknown command.*'\*\*\*'`)
	expectFailure(t, stepsCheckOf(":6379", nil, ping), "^step 1: (no match in: -NOAUTH.*; after that: )?"+timeoutCause)
	expectFailure(t, stepsCheckOf(":6379", nil, health.Step{Send: "QUIT\r\n", Expect: "PONG"}), `^step 1: no match in: \+OK; after that: the server closed`)
	expectFailure(t, stepsCheckOf(":6380", verifyingTLS("expired"), ping), "^TLS handshake")
	redis.testHangAndDeath(secure(ping))
}

func TestDialogueStepMatchesOnlyTheLatestAnswer(t *testing.T) {
	port := listen(t, func(conn net.Conn) {
		io.WriteString(conn, "fine\nfine\nlogin: ")
		conn.Read(make([]byte, 100))
		io.WriteString(conn, "ill\n")
	})
	prompt := health.Step{Expect: "^login: "}
	expectPass(t, stepsCheckOf(port, nil, prompt, health.Step{Send: "ann\n", Expect: "ill"}))
	expectFailure(t, stepsCheckOf(port, nil, prompt, health.Step{Send: "ann\n", Expect: "fine"}), "^step 2: no match in: ill;")
}

// Redis sends INFO's 5 kB in one write, and the first step matches near its beginning.
func TestDialogueStepDoesNotSeeUnreadPartOfLastAnswer(t *testing.T) {
	need.Packages(t, "redis-server")
	newSite(t)
	info := health.Step{Send: "INFO\r\n", Expect: "^redis_mode:standalone"}
	write := health.Step{Send: "SET check 1\r\n", Expect: "(?i)ok", Reject: "^-NOREPLICAS"}
	ping := health.Step{Send: "PING\r\n", ExpectHex: "2b504f4e47"}
	serve(t, stepsCheckOf(":6379", nil, ping),
		"exec redis-server --min-replicas-to-write 1 --tls-port 6380 --tls-cert-file good.pem --tls-key-file good.pem --tls-auth-clients no")
	for port, tls := range map[string]*health.TLS{":6379": nil, ":6380": anyCertificate()} {
		expectFailure(t, stepsCheckOf(port, tls, info, write), "NOREPLICAS")
		expectPass(t, stepsCheckOf(port, tls, info, ping, info, ping))
	}
}
