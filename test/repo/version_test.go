package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestVersionsFollowTagsAndRise(t *testing.T) {
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip(err)
	}
	script, err := filepath.Abs(root + "/packaging/dist/version.sh")
	if err != nil {
		t.Fatal(err)
	}
	const commit = "git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m a"
	dir, last := t.TempDir(), "0"
	for _, step := range []struct{ do, want string }{
		{"git init -q && touch a && git add a && " + commit, `0.0.0\+1.g\w+`},
		{commit + " && git tag other", `0.0.0\+2.g\w+`},
		{"git tag v1.2.0-rc1", `1.2.0~rc1`},
		{commit, `1.2.0~rc1\+1.g\w+`},
		{"git tag v1.2.0", `1.2.0`},
		{commit, `1.2.0\+1.g\w+`},
		{"echo >a", `1.2.0\+1.g\w+\+dirty`},
	} {
		cmd := exec.Command("sh", "-c", step.do+` && "$0"`, script)
		cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.Output()
		got := strings.TrimSpace(string(out))
		if err != nil || !regexp.MustCompile("^"+step.want+"$").MatchString(got) {
			t.Fatalf("after %s: %q, %v; want %s", step.do, got, err, step.want)
		}
		if exec.Command("dpkg", "--compare-versions", last, "lt", got).Run() != nil {
			t.Errorf("%s is no upgrade from %s", got, last)
		}
		last = got
	}
}

func TestBuildWithOldGoNamesRequiredVersion(t *testing.T) {
	for version, enough := range map[string]bool{"": false, "go1.19.8": false, "go1.20": false, "go1.24.4": true} {
		program := filepath.Join(t.TempDir(), "go")
		text := "#!/bin/sh\nif [ $1 = env ]; then echo " + version + "; else echo $1 with $GOTOOLCHAIN; fi\n"
		if err := os.WriteFile(program, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		want := "saru needs Go 1."
		if enough {
			want = "build with auto"
		}
		if out, err := runMake(t, "build", "GO="+program); (err == nil) != enough || !strings.Contains(out, want) {
			t.Errorf("with %q: %v, %q; want %q", version, err, out, want)
		}
	}
}
