package settings

import (
	"strings"
	"testing"
)

func TestMistakesInsideChecksNameTheirKeyAndRemedy(t *testing.T) {
	for keys, want := range map[string]string{
		"http = {}\npath = '/health'":         `key "check.it.path": the value has the type string; write a table in braces, which may have arp, udp, or move the key below [check.it.http]`,
		"connect = true":                      `key "check.it.connect": the value has the type boolean; write a table in braces: {}`,
		"grpc = { tls = true }":               `key "check.it.grpc.tls": the value has the type boolean; write a table in braces, which may have `,
		"tcp = { steps = ['PING'] }":          `key "check.it.tcp.steps": the value has the type string; write a table in braces, which may have send, `,
		"http = { headers = { A = 'b' } }":    `key "check.it.http.headers": the value has the type inline table; write a list`,
		"https = { tls = { alpn = ['h2'] } }": `key "check.it.https.tls.alpn": the value has the type array; write a string`,
		"tcp.steps = [{ sent = 'a' }]":        `did you mean "check.it.tcp.steps.send"?`,

		"tcp.steps = [ # {\n{ send = '''\n]''' },\n{ send = \"}\", expct = 'a' },\n]": `did you mean "check.it.tcp.steps.expect"?`,
	} {
		if _, err := Parse("f", []byte("[check.it]\n"+keys)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s:\n got %v\nwant %s", keys, err, want)
		}
	}
}
