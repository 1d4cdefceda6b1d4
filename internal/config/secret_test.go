package config

import (
	"strings"
	"testing"
)

func TestErrorsQuoteNoSecret(t *testing.T) {
	type request struct {
		Password string   `toml:"password"`
		Send     string   `toml:"send"`
		Run      string   `toml:"run"`
		Path     string   `toml:"path"`
		Master   string   `toml:"master"`
		Env      []string `toml:"env"`
		Headers  []string `toml:"headers"`
	}
	for _, statement := range []string{
		"password = 7357", "password = 7357e", "password = 73577357735773577357735", "password = 7357-13-45", "password: x7357",
		"send = AUTH 7357", "tcp.send = AUTH 7357", `"send" = "AUTH 7357`, "send = “AUTH 7357”", "tcp = { send = AUTH 7357 }",
		"send = \"\"\"\nPING\nAUTH 7357\\q\n\"\"\"",
		"env = PW=7357", "env = [PW=7357]", "env = [\n  \"A=b\",\n\n  PW=x7357,\n]", "env = [\n  \"A=b\"\n  PW=7357\n]",
		"headers = [\n  X-Login: 7357,\n]", "headers = [\n  x7357\n]",
		"run = mysqladmin -p7357", "master = /usr/bin/page -k 7357",
		"pasword = x7357", `path = "/" run = 'x 7357'`, "path = /health?k=7357", "path = http://ann:7357@web/",
	} {
		var file struct {
			request
			TCP request `toml:"tcp"`
		}
		err := Parse("test.toml", statement+"\n", &file)
		if err == nil || strings.Contains(err.Error(), "7357") || !strings.HasPrefix(err.Error(), "test.toml:") {
			t.Errorf("%q: %v", statement, err)
		}
	}
}

func TestSyntaxErrorBelowSecretLineStillGetsHint(t *testing.T) {
	var file struct {
		Password string `toml:"password"`
		Path     string `toml:"path"`
	}
	err := Parse("test.toml", "password = \"x\"\npath = /health # no token\n", &file)
	if err == nil || !strings.HasSuffix(err.Error(), `write path = "/health"`) {
		t.Error(err)
	}
}
