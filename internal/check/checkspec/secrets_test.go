package checkspec

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"saru/health"
)

func read(path string) (string, error) { return "a b" + path, nil }

func TestSecretsAreEncodedToSuitTheirField(t *testing.T) {
	for _, c := range [][2]health.Protocol{
		{
			&health.HTTP{Path: "http://u:${s}@h/?t=${s}", Headers: &[]string{"X: ${s}"}, Body: "${s} $${s} $s", Expect: "${s}"},
			&health.HTTP{Path: "http://u:a%20b%2Fs@h/?t=a%20b%2Fs", Headers: &[]string{"X: a b/s"}, Body: "a b/s ${s} $s", Expect: "${s}"},
		},
		{
			&health.TCP{Steps: &[]health.Step{{Send: "${s}"}, {SendHex: "05 ${s}"}}},
			&health.TCP{Steps: &[]health.Step{{Send: "a b/s"}, {SendHex: "05 6120622f73"}}},
		},
		{&health.UDP{Payload: "05${s}"}, &health.UDP{Payload: "056120622f73"}},
		{&health.Agent{Send: "${s}"}, &health.Agent{Send: "a b/s"}},
		{&health.SQL{User: "${s}", PasswordFile: "/p"}, &health.SQL{User: "a b/s", Password: "a b/p"}},
		{&health.RADIUS{User: "u", Password: "${s}", SecretFile: "/r"}, &health.RADIUS{User: "u", Password: "a b/s", Secret: "a b/r"}},
		{&health.Program{Run: "p ${s}", Env: []string{"A=${s}"}}, &health.Program{Run: "p ${s}", Env: []string{"A=a b/s"}}},
	} {
		check := &health.Check{Protocol: c[0], SecretFiles: &map[string]string{"s": "/s"}}
		filled, err := WithSecrets(check, read)
		if err != nil || !reflect.DeepEqual(filled.Protocol, c[1]) {
			t.Errorf("%+v: got %+v, %v", c[0], filled, err)
		}
		if identified, _ := json.Marshal(check); strings.Contains(string(identified), "a b") {
			t.Errorf("the check's ID would be made from %s", identified)
		}
	}
}

// Without SecretFiles a text stays as it is, since version 0.2.0 sent it so.
func FuzzPlaceholders(f *testing.F) {
	f.Add("AUTH ${s} $${t} $$${s}${")
	f.Fuzz(func(t *testing.T, text string) {
		check := &health.Check{Protocol: &health.Agent{Send: text}}
		if filled, err := WithSecrets(check, read); err != nil || filled.Protocol.(*health.Agent).Send != text {
			t.Errorf("without files: %+v, %v", filled, err)
		}
		escaped := "${s}-" + strings.ReplaceAll(text, "${", "$${")
		check = &health.Check{Protocol: &health.Agent{Send: escaped}, SecretFiles: &map[string]string{"s": "/s"}}
		if filled, err := WithSecrets(check, read); err != nil || filled.Protocol.(*health.Agent).Send != "a b/s-"+text {
			t.Errorf("escaped: %+v, %v", filled, err)
		}
	})
}
