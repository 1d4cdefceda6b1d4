package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

type sampleConfig struct {
	Timing struct {
		Lease Duration `toml:"lease"`
	} `toml:"timing"`
	Share struct {
		Buckets   int      `toml:"buckets"`
		MAC       string   `toml:"mac"`
		Mode      string   `toml:"mode"`
		Addresses []string `toml:"addresses"`
		Debug     bool     `toml:"debug"`
	} `toml:"share"`
}

func TestLoadErrorsNameFileLineAndKey(t *testing.T) {
	for _, tc := range []struct {
		name, text string
		want       []string // want has parts of the error, or is empty for success.
	}{
		{"good", "[timing]\nlease = \"150ms\"\n", nil},
		{"unknown key", "[timing]\nlease = \"1s\"\nleese = \"1s\"\n", []string{":3:", `"timing.leese"`, "unknown key"}},
		{"unknown table", "[tming]\nlease = \"1s\"\n", []string{":1:", `"tming"`}},
		{"wrong type", "[share]\nbuckets = \"many\"\n", []string{":2:", `"share.buckets"`, "type string; write a whole number"}},
		{"no list", "[share]\naddresses = \"10.9.0.100\"\n", []string{":2:", "string", "write a list, in brackets"}},
		{"no string", "[share]\nmac = 5\n", []string{"integer", "write a string, in quotes"}},
		{"no switch", "[share]\ndebug = \"yes\"\n", []string{"string", "write true or false"}},
		{"a switch for a duration", "[timing]\nlease = [300]\n", []string{":2:", `"timing.lease"`, "array", `write a duration, such as "300ms"`}},
		{"no section", "timing = 300\n", []string{":1:", `"timing"`, "integer", "write a section"}},
		{"a section for a number", "[share.buckets]\nx = 1\n", []string{`"share.buckets`, "table", "write a whole number"}},
		{"a number that is too large", "[share]\nbuckets = 99999999999999999999\n", []string{":2:", "too large"}},
		{"not a duration", "[timing]\nlease = \"300\"\n", []string{`"300" is not a duration`}},
		{"no toml", "lease: 300ms\n", []string{":1:"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "saru.toml")
			if err := os.WriteFile(path, []byte(tc.text), 0o644); err != nil {
				t.Fatal(err)
			}
			c := sampleConfig{}
			c.Timing.Lease = Duration(time.Second)
			err := Load(path, &c)
			if len(tc.want) == 0 {
				if err != nil || c.Timing.Lease.Std() != 150*time.Millisecond {
					t.Fatalf("lease = %v, %v", c.Timing.Lease.Std(), err)
				}
				return
			}
			if err == nil {
				t.Fatal("accepted")
			}
			for _, w := range append(tc.want, path) {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("%q does not contain %q", err, w)
				}
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("%q is more than one line", err)
			}
			if ExitStatus(fmt.Errorf("start: %w", err)) != 2 {
				t.Errorf("exit status %d, want 2", ExitStatus(err))
			}
		})
	}
}

// Whatever a file holds, its error is one printable line that begins with the file's name.
func FuzzParse(f *testing.F) {
	for _, text := range []string{
		"[timing]\nlease = \"150ms\"\n[share]\nbuckets = 256\naddresses = [\"10.9.0.100\"]\n",
		"[timing]\nleese = \"1s\"\n", "[share]\nbuckets = \"many\"\n", "[share]\n\"a\\nb\" = 1\n",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var s sampleConfig
		err := Parse("test.toml", text, &s)
		if err == nil {
			return
		}
		if strange := strings.ContainsFunc(err.Error(), func(c rune) bool { return !strconv.IsPrint(c) }); strange ||
			!strings.HasPrefix(err.Error(), "test.toml:") || ExitStatus(err) != BadInputStatus {
			t.Errorf("%q: %q, exit status %d", text, err, ExitStatus(err))
		}
	})
}

func TestUnreadableFileIsBadInput(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{dir, filepath.Join(dir, "none.toml")} {
		err := Load(path, new(sampleConfig))
		if err == nil || !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), " toml: ") || ExitStatus(err) != BadInputStatus {
			t.Errorf("Load(%s): %v", path, err)
		}
	}
}

func TestCheckNameAcceptsOnlyShortPrintableASCII(t *testing.T) {
	for name, good := range map[string]bool{"d1": true, "director-1.example.org": true, "": false, "a b": false, "a\nb": false, "é": false, "12345678": true, "123456789012345678901234567890123": false} {
		if err := CheckName("cluster.node", name, 32); err == nil != good {
			t.Errorf("Name(%q): %v", name, err)
		}
	}
}

func TestSocketPathMustBeAbsoluteAndShort(t *testing.T) {
	for path, good := range map[string]bool{"/run/saru/saru.sock": true, "": false, "saru.sock": false, "/" + strings.Repeat("x", 120): false} {
		if err := CheckSocketPath("control.socket", path); err == nil != good {
			t.Errorf("SocketPath(%q): %v", path, err)
		}
	}
}

func TestExitStatusDependsOnKindOfError(t *testing.T) {
	for want, err := range map[int]error{0: nil, 1: os.ErrClosed, 2: Invalidf("x")} {
		if got := ExitStatus(err); got != want {
			t.Errorf("ExitStatus(%v) = %d, want %d", err, got, want)
		}
	}
}

func TestUnknownInterfaceErrorListsExistingOnes(t *testing.T) {
	_, err := LookupInterface("share.interface", "eth77")
	if err == nil || !strings.Contains(err.Error(), "lo") || !strings.Contains(err.Error(), `share.interface = "eth77"`) {
		t.Errorf("Interface: %v, want the key, the value and the names there are", err)
	}
}

func TestSocketPathIsFoundInBrokenFile(t *testing.T) {
	const otherwise = "/run/saru/saru.sock"
	for text, want := range map[string]string{
		"":                                  otherwise,
		"[control]\nsocket = \"/a/b.sock\"": "/a/b.sock",
		"[control]\nsocket = '/a/b.sock'\ncolour = 1\n[cluster]\nweight = \"many\"": "/a/b.sock",
		"[share\n[control]\nsocket = \"/a/b.sock\" # here":                          "/a/b.sock",
		"[share\n[control]\n# socket = \"/a/b.sock\"":                               otherwise,
		"[share\n[control]\nsyncd = \"/a/b.sock\"":                                  otherwise,
		"[control]\nsocket = /a/b.sock":                                             "/a/b.sock",
		"[control]\nsocket = \u201c/a/b.sock\u201d":                                 "/a/b.sock",
		"control = { socket = \"/a/b.sock\" }\n[share":                              "/a/b.sock",
		"\ufeff[control]\nsocket = \"/a/b.sock\"\r\n[share":                         "/a/b.sock",
		"s\x00o\x00c\x00k\x00e\x00t\x00=\x00/\x00a\x00":                             "/a",
	} {
		path := filepath.Join(t.TempDir(), "saru.toml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadSocketPath(path, otherwise); got != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
	if _, err := ReadSocketPath("/nonexistent/saru.toml", otherwise); ExitStatus(err) != BadInputStatus || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("no file: %v", err)
	}
}

// An address or interface can go away between validation and use. The daemon must be restarted then.
func TestTemporaryListenErrorIsNotBadInput(t *testing.T) {
	for cause, want := range map[syscall.Errno]int{syscall.EADDRNOTAVAIL: 1, syscall.ENODEV: 1, syscall.ENETDOWN: 1, syscall.EADDRINUSE: 1, syscall.EACCES: 2} {
		if got := ExitStatus(ListenErrorf(cause, "listen: %w", cause)); got != want {
			t.Errorf("%v: exit status %d, want %d", cause, got, want)
		}
	}
}
