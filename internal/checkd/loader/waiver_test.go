package loader

import (
	"strings"
	"testing"
	"testing/fstest"

	"saru/internal/check/checkspec"
)

func TestOldChecksWithASecretStillTakeAnyCertificate(t *testing.T) {
	const virtual, login = "virtual=10.9.0.100:443\n\treal=10.9.0.21:443 gate\n\tprotocol=tcp\n", "\tlogin=\"ann\"\n\tpasswd=\"hunter2\"\n"
	sslGet := func(path string) string {
		return "virtual_server 10.9.0.100 443 {\nprotocol TCP\nreal_server 10.9.0.21 443 {\nSSL_GET {\nurl {\npath " + path + "\n}\n}\n}\n}\n"
	}
	for text, isWaived := range map[string]bool{
		virtual + "\tservice=imaps\n" + login:                      true,
		virtual + "\tservice=pops\n" + login:                       true,
		virtual + "\tservice=ldaps\n" + login:                      true,
		virtual + "\tservice=https\n\trequest=\"up?token=abc\"\n":  true,
		sslGet("/up?token=abc"):                                    true,
		"SSL {\ncertificate /c.pem\n}\n" + sslGet("/up?token=abc"): true,
		virtual + "\tservice=imap\n" + login:                       false,
		virtual + "\tservice=imaps\n":                              false,
		sslGet("/up"):                                              false,
	} {
		load := func(name, text string, isImporting bool) *LoadedConfig {
			l := Loader{Files: fstest.MapFS{name: {Data: []byte(text)}}, IsImporting: isImporting}
			r, err := l.Load(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		converted, err := load("old", text, true).File.EncodeTOML(nil)
		if err != nil || strings.Contains(string(converted), "# As before, any server") != isWaived {
			t.Errorf("%s gives\n%s%v", text, converted, err)
		}
		direct := load("old", text, false).Probes[0]
		for _, r := range []*LoadedConfig{load("old", text, false), load("new.toml", string(converted), false)} {
			if c := r.Probes[0].Check; checkspec.VerifiesByDefault(c) || checkspec.TLSOf(c).WaivesVerification() != isWaived {
				t.Errorf("%s gives the settings %+v", r.Text, checkspec.TLSOf(c))
			}
		}
		// A director of 0.6.0 reads the old file without the key, and must give the check the same ID.
		asReleased := strings.NewReplacer(", tls = {verify = false}", "", "verify = false, ", "").Replace(string(converted))
		if load("new.toml", asReleased, false).Probes[0].ID != direct.ID {
			t.Errorf("%s has another ID than\n%s", text, asReleased)
		}
	}
}
