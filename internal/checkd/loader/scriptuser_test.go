package loader

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/settings"
	"saru/test/lib/need"
)

// loadScripts loads a real server with a MISC_CHECK and all four kinds of alert, which have the same script and user.
// It returns the users of those that run, and the remarks.
func loadScripts(t *testing.T, l Loader, globals, script, user string) (users []string, remarks string) {
	t.Helper()
	text := "global_defs {\nGLOBALS\n}\nvirtual_server 10.9.0.100 80 {\nprotocol TCP\nquorum_up SCRIPT USER\nquorum_down SCRIPT USER\n" +
		"real_server 10.9.0.21 80 {\nnotify_up SCRIPT USER\nnotify_down SCRIPT USER\nMISC_CHECK {\nmisc_path SCRIPT\nuser USER\n}\n}\n}\n"
	l.Files = fstest.MapFS{"f": {Data: []byte(strings.NewReplacer("GLOBALS", globals, "SCRIPT", script, "USER", user).Replace(text))}}
	r, err := l.Load(t.Context(), "f")
	if err != nil {
		t.Fatal(err)
	}
	for _, check := range r.File.Checks {
		users = append(users, check.Program.User)
	}
	for _, alert := range listAlerts(r.File) {
		users = append(users, alert.User)
	}
	return users, strings.Join(r.Remarks, "\n")
}

// The cases follow get_default_script_user and check_script_secure in keepalived's lib/notify.c.
func TestAllScriptsKeepTheirUserOrStayLeftOut(t *testing.T) {
	const security, leftOut = "enable_script_security", "left out"
	for _, c := range []struct {
		globals, script, user string
		hasDefaultUser        bool
		want, task            string
	}{
		{want: ""},
		{hasDefaultUser: true, want: "keepalived_script"},
		{hasDefaultUser: true, globals: security, script: "/open", want: "keepalived_script"},
		{hasDefaultUser: true, globals: "script_user root", want: "root"},
		{hasDefaultUser: true, globals: "script_user ann staff", want: "ann:staff"},
		{hasDefaultUser: true, globals: "script_user ann", user: "bob", want: "bob"},
		{globals: security, want: leftOut, task: "set script_user"},
		{globals: security, user: "root", want: "root"},
		{globals: security, user: "root", script: "/open", want: leftOut, task: "users other than root can change /open"},
		{globals: security, user: "ann root", script: "/open", want: leftOut, task: "users other than root can change /open"},
		{hasDefaultUser: true, script: "/private", want: leftOut, task: "keepalived_script cannot execute /private"},
		{user: "admin", want: "admin", task: "all groups of the user admin"},
		{user: "admin", globals: "set_supplementary_groups", want: "admin"},
		{user: "stranger", want: "stranger"},
	} {
		host := Host{
			RequireUser: func(name string) error {
				if name == "stranger" || name == "keepalived_script" && !c.hasDefaultUser {
					return errors.New("no such user")
				}
				return nil
			},
			InspectScript: func(program, user string) keepalived.ScriptAccess {
				return keepalived.ScriptAccess{IsOpenToOthers: program == "/open", IsClosedToUser: program == "/private", HasFurtherGroups: user == "admin"}
			},
		}
		if c.script == "" {
			c.script = "/check"
		}
		for _, l := range []Loader{{Host: host}, {Host: host, IsImporting: true}, {Host: host, IsImporting: true, ReplacesVRRP: true}} {
			want := strings.Repeat(c.want+",", 4) + c.want
			switch {
			case c.want == leftOut && l.IsImporting:
				want = ""
			case c.want == leftOut:
				// A daemon that dropped the check would give clients to dead servers.
				named := strings.ReplaceAll(c.user, " ", ":")
				want = strings.Repeat(named+",", 4) + named
			}
			users, remarks := loadScripts(t, l, c.globals, c.script, c.user)
			if strings.Join(users, ",") != want || strings.Contains(remarks, settings.TaskPrefix) != (c.task != "") || !strings.Contains(remarks, c.task) {
				t.Errorf("%+v gives the users %q, and\n%s", c, users, remarks)
			}
		}
	}
}

// The director may have the user that the machine of an offline check lacks.
func TestOfflineCheckLeavesNoScriptOut(t *testing.T) {
	users, remarks := loadScripts(t, Loader{Host: OSHost(), IsOffline: true}, "enable_script_security", "/bin/true", "")
	if len(users) != 5 || users[0] != "keepalived_script" || strings.Contains(remarks, settings.TaskPrefix) {
		t.Errorf("got the users %q, and\n%s", users, remarks)
	}
}

func TestRightsOfRealFilesDecide(t *testing.T) {
	need.Root(t)
	dir := t.TempDir()
	script := filepath.Join(dir, "check")
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.WriteFile(script, []byte("#!/bin/sh\n"), 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		globals, user string
		dirMode, mode os.FileMode
		runs          bool
		task          string
	}{
		{user: "nobody", dirMode: 0o755, mode: 0o755, runs: true},
		{user: "nobody", dirMode: 0o755, mode: 0o750, task: "nobody cannot execute"},
		{user: "nobody", dirMode: 0o700, mode: 0o755, task: "nobody cannot execute"},
		{user: "root", globals: "enable_script_security", dirMode: 0o775, mode: 0o700, runs: true},
		{user: "root", globals: "enable_script_security", dirMode: 0o777, mode: 0o700, task: "enable_script_security forbids"},
		{user: "root", dirMode: 0o777, mode: 0o700, runs: true, task: "not run as root, because every user can change " + dir + ";"},
	} {
		if err := errors.Join(os.Chmod(dir, c.dirMode), os.Chmod(script, c.mode)); err != nil {
			t.Fatal(err)
		}
		users, remarks := loadScripts(t, Loader{Host: OSHost(), IsImporting: true}, c.globals, script, c.user)
		if len(users) > 0 != c.runs || strings.Contains(remarks, settings.TaskPrefix) != (c.task != "") || !strings.Contains(remarks, c.task) {
			t.Errorf("%+v gives the users %q, and\n%s", c, users, remarks)
		}
	}
}

func TestHungDiskDoesNotBlockTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := Host{
			RequireUser: func(string) error { return nil },
			InspectScript: func(string, string) (a keepalived.ScriptAccess) {
				time.Sleep(time.Hour)
				return a
			},
			CheckOwnership: func([]string, string) error {
				time.Sleep(time.Hour)
				return nil
			},
		}
		start := time.Now()
		if users, _ := loadScripts(t, Loader{Host: host}, "", "/check", ""); len(users) != 5 || time.Since(start) > 3*time.Second {
			t.Errorf("got the users %q after %v", users, time.Since(start))
		}
		time.Sleep(time.Hour)
	})
}

func TestEachCommandIsTestedOnce(t *testing.T) {
	calls := 0
	host := Host{CheckOwnership: func([]string, string) error {
		calls++
		return nil
	}}
	if loadScripts(t, Loader{Host: host}, "", "/check", ""); calls != 1 {
		t.Errorf("%d tests", calls)
	}
}
