package checkspec

import (
	"encoding/hex"
	"testing"

	"saru/health"
)

func TestOnlyTextsWithTheMarkOfASecretCount(t *testing.T) {
	for isSecret, texts := range map[bool][]string{
		false: {
			"lag=16MB", "format=json", "wait_for_status=yellow&wait_for_no_relocating_shards=true", "passing=true", "X-Health-Check: lb",
			"bypass_cache=1", "X-Cache-Bypass: 1", "keyword=x", "author=x", "Host: web-frontend-production-01.example.com",
			`{"jsonrpc":"2.0","method":"eth_syncing","id":1}`, "GET /auth HTTP/1.0\r\nHost: x\r\n\r\n", "INFO replication\r\n", "\x01\x02",
		},
		true: {
			"token=abc", "password=x", "a=1&key=b", "auth=b", "api_key=1234", "jsessionid=1A2B", `{"password": "x"}`, "<Password>x</Password>", "t=${token}",
			"AUTH x\r\n", "*2\r\n$4\r\nauth\r\n$1\r\nx\r\n", "a1 LOGIN ann x\r\n", "USER ann\r\nPASS x\r\n", "Authorization: Basic eDp5", "Cookie: a=b",
			"t=9f86d081884c7d65", "t=123e4567-e89b-12d3-a456-426614174000", "url=redis://ann:x@db", "bypass_token=x", "apikey=x",
			"User-Agent: lb-9f86d081884c7d65", "host: db, password: x", "standbyPassword=x", "X-Auth-Bypass-Code: x",
		},
	} {
		for _, text := range texts {
			for _, c := range []health.Check{
				{Kind: "https", Protocol: &health.HTTP{Path: "/up?" + text}},
				{Kind: "https", Protocol: &health.HTTP{Body: text}},
				{Kind: "https", Protocol: &health.HTTP{Headers: &[]string{text}}},
				{Kind: "tcp", Protocol: &health.TCP{Send: text, TLS: &health.TLS{}}},
				{Kind: "tcp", Protocol: &health.TCP{Steps: &[]health.Step{{SendHex: hex.EncodeToString([]byte(text))}}, TLS: &health.TLS{}}},
			} {
				if MaySendSecretOverTLS(&c) != isSecret {
					t.Errorf("%q in %+v must count as a secret: %t", text, c.Protocol, isSecret)
				}
			}
		}
	}
}
