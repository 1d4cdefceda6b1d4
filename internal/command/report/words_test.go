package report

import (
	"encoding/base64"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestOnlyKnownWordsOfATextAreShown(t *testing.T) {
	f := newWordFilter()
	f.allowName("lb7.example.com")
	for _, secret := range []string{"login --pin 4711", "Bearer master", "token=master.backup", "ready", "ping 10.9.0.21:8080"} {
		f.denySecret(secret)
	}
	for _, text := range []string{
		`time=2026-01-02T03:04:05.678+01:00 level=WARN msg="10.9.0.21:8080 is down: connect: connection refused" lease=1m2.5s`,
		"lb7@10.9.0.2  ready  33 %  took 128-169 after 300ms, at 2026-01-02 03:04:05\n",
		"[2001:db8::beef]:80 fe80::1%lo 2001:db8::/64 :: 02:ab:cd:00:11:22 10.9.0.1:4000->10.9.0.21:80: i/o timeout",
		"\tsaru/internal/saru/engine/turn.go:27\n",
	} {
		if got := f.filterText(text); got != text {
			t.Errorf("%q became %q", text, got)
		}
	}
	for text, want := range map[string]string{
		`the server answered "zq7Xv9 xyzzy" again`:  "the server answered <hidden> again",
		"output=zq7Xv9 user=root":                   "output=<hidden> user=root",
		"GET http://root:zq7Xv9@10.9.0.21/ failed":  "GET <hidden> failed",
		"is пароль":                                 "is <hidden>",
		"is 123456789 or 1234-5678 or ::1%zq7Xv9":   "is <hidden> or <hidden> or <hidden>",
		"is 4711, not 4712":                         "is <hidden> not 4712",
		"got Bearer master from the master":         "got <hidden> from the master",
		"got master.backup":                         "got <hidden>",
		strings.Repeat("a", 5000) + "\nnext line\n": "...\nnext line\n",
	} {
		if got := f.filterText(text); got != want {
			t.Errorf("%.100q became %q, want %q", text, got, want)
		}
	}
}

func TestRandomTokensAreHiddenWhole(t *testing.T) {
	f, random := newWordFilter(), rand.NewChaCha8([32]byte{1})
	for i := range 3000 {
		b := make([]byte, 8+i%25)
		random.Read(b)
		for _, token := range []string{hex.EncodeToString(b), base64.StdEncoding.EncodeToString(b), base64.RawURLEncoding.EncodeToString(b)} {
			if got := f.filterText("is " + token); got != "is "+hidden {
				t.Fatalf("%s became %q", token, got)
			}
		}
	}
}

func TestPasswordsOfKnownWordsAndPunctuationAreHidden(t *testing.T) {
	for secret, echo := range map[string]string{
		"root@123": "root@123", "Master!": "Master!", "#backup": "#backup", "login --password=test&1": "test&1", "user:root@123": "root@123",
	} {
		f := newWordFilter()
		f.denySecret(secret)
		if got := f.filterText("the master got '" + echo + "' from root"); got != "the master got "+hidden+" from root" {
			t.Errorf("with the secret %q: %s", secret, got)
		}
	}
}

func TestPasswordInPlaceOfItsFileIsHidden(t *testing.T) {
	f, file := newWordFilter(), parseTOML("checkd.toml", []byte("[check.mail]\npop.password_file = 'zq7Xv9'\nimap.password_file = '/nowhere/zq8'"))
	file.teach(f)
	if got := file.format(f) + f.filterText("open zq7Xv9: no such file"); strings.Contains(got, "zq7") || !strings.Contains(got, "/nowhere/zq8") {
		t.Error(got)
	}
}
