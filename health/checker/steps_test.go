package checker

import (
	"io"
	"net"
	"strings"
	"testing"

	"saru/health"
)

func inSteps(target string, tls *health.TLS, steps ...health.Step) *health.TargetCheck {
	return probe("tcp", target, &health.TCP{Steps: &steps, TLS: tls})
}

func TestStepsWithRedis(t *testing.T) {
	newSite(t)
	login := health.Step{Send: "AUTH '${it}'\r\n", Expect: `^\+OK`, Reject: "^-"}
	ping := health.Step{Send: "PING\r\n", Expect: `^\+PONG$`}
	right := secretFile(t, password)
	redis := serve(t, withSecret(inSteps(":6379", nil, login, ping), right),
		"exec redis-server --requirepass '"+password+"' --tls-port 6380 --tls-cert-file good.pem --tls-key-file good.pem --tls-auth-clients no")
	secure := func(steps ...health.Step) *health.TargetCheck {
		return withSecret(inSteps(":6380", verifying("good"), append([]health.Step{login}, steps...)...), right)
	}
	info := health.Step{Send: "INFO replication\r\n", Expect: "^connected_slaves:0$"}
	passes(t, secure(info, health.Step{Expect: "^role:master$"}))
	passes(t, secure(health.Step{SendHex: "50494e47 0d0a", ExpectHex: "2b 5x xx"}))
	passes(t, probe("tcp", ":6380", &health.TCP{TLS: &health.TLS{}}))
	passes(t, probe("tcp", ":6380", &health.TCP{TLS: &health.TLS{}, Send: "PING\r\n", Expect: "NOAUTH"}))

	fails(t, secure(health.Step{SendHex: "50494e47 0d0a", ExpectHex: "2d" + strings.Repeat("xx", 20)}), "^step 2: no match for expect_hex in: 2b504f4e470d0a$")
	fails(t, withSecret(inSteps(":6379", nil, login, ping), secretFile(t, wrong)), "^step 1.*WRONGPASS")
	fails(t, withSecret(inSteps(":6379", nil, health.Step{Send: "LOGIN '${it}'\r\n", Expect: "OK", Reject: "^-"}), right), `unknown command.*'\*\*\*'`)
	fails(t, inSteps(":6379", nil, ping), "^step 1: (no match in: -NOAUTH.*; after that: )?"+silence)
	fails(t, inSteps(":6379", nil, health.Step{Send: "QUIT\r\n", Expect: "PONG"}), `^step 1: no match in: \+OK; after that: the server closed`)
	fails(t, inSteps(":6380", verifying("expired"), ping), "^TLS handshake")
	redis.hangAndDie(secure(ping))
}

func TestStepsSeeOnlyTheLatestAnswer(t *testing.T) {
	port := listen(t, func(conn net.Conn) {
		io.WriteString(conn, "fine\nfine\nlogin: ")
		conn.Read(make([]byte, 100))
		io.WriteString(conn, "ill\n")
	})
	prompt := health.Step{Expect: "^login: "}
	passes(t, inSteps(port, nil, prompt, health.Step{Send: "ann\n", Expect: "ill"}))
	fails(t, inSteps(port, nil, prompt, health.Step{Send: "ann\n", Expect: "fine"}), "^step 2: no match in: ill;")
}
