package script_test

import (
	"errors"
	"strings"
	"testing"

	"saru/internal/command/setup/request"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/need"
)

func TestRemarksQuoteNoArguments(t *testing.T) {
	for _, statement := range []string{
		`notify_master /bin/role secret`,
		`notify_master /bin/role root secret`,
		`notify_master "PGPASSWORD=secret psql"`,
		`notify_master "'mysql -psecret'"`,
		`notify_master "/bin/sh /etc/keepalived/claim.sh /secret"`,
		"track_script {\ns\n}",
		"authentication {\nauth_pass\nsecret\n}",
	} {
		text := "vrrp_script s {\nscript \"MYSQL_PWD=secret mysql\"\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", statement)
		if _, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.SampleScripts()), request.Request{}, text); strings.Contains(remarks, "secret") {
			t.Errorf("%s: %s", statement, remarks)
		}
	}
}

func TestScriptInAShellLineIsRead(t *testing.T) {
	text := setuptest.FormatInstance("A", "10.9.0.110", `notify_master "/bin/sh -c '/etc/keepalived/starts.sh now >/dev/null'"`)
	if _, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.SampleScripts()), request.Request{}, text); !strings.Contains(remarks, "TO DO: /etc/keepalived/starts.sh:3") {
		t.Error(remarks)
	}
}

// keepalived.conf(5) gives the scripts of virtual servers the same default user as all others.
func TestServiceScriptsKeepTheDefaultUser(t *testing.T) {
	const check = "MISC_CHECK {\nmisc_path /bin/check\n"
	for _, c := range []struct {
		globals, server  string
		hasUser, isNamed bool
	}{
		{globals: "", server: check + "}", hasUser: true, isNamed: true},
		{globals: "", server: "notify_down /bin/down", hasUser: true, isNamed: true},
		{globals: "", server: check + "}\nnotify_down /bin/down", hasUser: false, isNamed: false},
		{globals: "", server: check + "user nobody\n}\nnotify_down /bin/down root", hasUser: true, isNamed: false},
		{globals: "script_user root", server: check + "}\nnotify_down /bin/down", hasUser: true, isNamed: false},
		{globals: "", server: "TCP_CHECK {\n}", hasUser: true, isNamed: false},
	} {
		m := setuptest.NewMachine(setuptest.FakeDisk{})
		if c.hasUser {
			m.RequireUser = func(string) error { return nil }
		}
		service := strings.Replace(setuptest.VirtualServer, "10.9.0.21 80 {", "10.9.0.21 80 {\n"+c.server, 1)
		text := "global_defs {\n" + c.globals + "\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "") + service
		m.Files.(setuptest.FakeDisk)["k"] = text
		want := "!keepalived_script"
		if c.isNamed {
			want = "keepalived_script"
		}
		setuptest.CheckNewCluster(t, m, request.Request{ConvertFrom: "k"}, want, "[[service]]")
	}
}

// misc_end_handler and check_misc_script_security in keepalived's check_misc.c remove such a check.
func TestServiceScriptsThatKeepalivedLeftOutGetATask(t *testing.T) {
	const security = "enable_script_security"
	formatCheck := func(rest string) string { return "MISC_CHECK {\nmisc_path " + rest + "\n}" }
	for _, c := range []struct{ globals, server, want string }{
		{globals: security, server: formatCheck("/bin/check"), want: "set script_user"},
		{globals: security, server: "notify_down /bin/down", want: "set script_user"},
		{globals: security + "\nscript_user root", server: formatCheck("/home/check"), want: "users other than root can change"},
		{globals: security, server: "notify_down /home/check root", want: "users other than root can change"},
		{globals: "", server: formatCheck("/opt/missing"), want: "missing here or not executable"},
		{globals: "", server: formatCheck("/bin/check\nuser stranger"), want: "user or group is unknown"},
		{globals: "", server: "notify_down /bin/down stranger", want: "user or group is unknown"},
		{globals: security + "\nscript_user root", server: formatCheck("/bin/check"), want: ""},
		{globals: security, server: formatCheck("/home/check\nuser nobody"), want: ""},
		{globals: "", server: formatCheck("/home/check") + "\nnotify_down /bin/down", want: ""},
	} {
		m := setuptest.NewMachine(setuptest.FakeDisk{"/home/check": "#!/bin/sh\n"})
		lookUpUser := m.RequireUser
		m.RequireUser = func(name string) error { return lookUpUser(strings.TrimPrefix(name, "root")) }
		service := strings.Replace(setuptest.VirtualServer, "10.9.0.21 80 {", "10.9.0.21 80 {\n"+c.server, 1)
		text := "global_defs {\n" + c.globals + "\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "") + service
		_, remarks := setuptest.ConvertKeepalived(t, m, request.Request{}, text)
		if strings.Contains(remarks, setuptest.TaskPrefix) != (c.want != "") || !strings.Contains(remarks, c.want) {
			t.Errorf("%+v gives\n%s", c, remarks)
		}
		if _, remarks := setuptest.ConvertKeepalived(t, m, request.Request{Target: request.TargetLocal, Mode: "flood"}, text); strings.Contains(remarks, setuptest.TaskPrefix) && !strings.Contains(c.globals, security) {
			t.Errorf("%+v gives without its services\n%s", c, remarks)
		}
	}
}

// system_call_script in keepalived's notify.c counts a script that cannot start as a success.
func TestCheckProgramThatCannotStartGetsATask(t *testing.T) {
	for _, c := range []struct{ run, script, want string }{
		{run: "/opt/check", script: "#!/bin/sh\r\nexit 0\r\n", want: "has CR LF line ends"},
		{run: "/opt/check", script: "#!/usr/bin/python\n", want: "interpreter that is missing"},
		{run: "/opt/check", script: "[[ -e /run/up ]]\n", want: "syntax of bash"},
		{run: "/opt/check", script: "#!/bin/sh\nexit 0\n", want: ""},
		{run: "/opt/check", script: "exit 0\n", want: "no valid #! line"},
	} {
		service := strings.Replace(setuptest.VirtualServer, "10.9.0.21 80 {", "10.9.0.21 80 {\nMISC_CHECK {\nmisc_path \""+c.run+"\"\n}", 1)
		_, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"/opt/check": c.script}), request.Request{}, setuptest.FormatInstance("A", "10.9.0.100", "")+service)
		if strings.Contains(remarks, setuptest.TaskPrefix) != (c.want != "") || !strings.Contains(remarks, c.want) {
			t.Errorf("%+v gives\n%s", c, remarks)
		}
	}
}

// Of a director's own server only some checks become trackers, and the others no longer run.
func TestOnlyCheckProgramsThatStillRunAreInspected(t *testing.T) {
	for run, isTracker := range map[string]bool{"/bin/check": true, "/bin/check 10.9.0.2": false} {
		text := "global_defs {\nscript_user stranger\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "") +
			"virtual_server 10.9.0.100 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.2 80 {\nMISC_CHECK {\nmisc_path \"" + run + "\"\n}\n}\n}\n"
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text)
		if strings.Contains(string(file), "/bin/check") != isTracker || strings.Contains(remarks, "user or group is unknown") != isTracker {
			t.Errorf("%s gives\n%s\n%s", run, file, remarks)
		}
	}
}

// keepalived may run in a container, which has programs and users of its own.
func TestScriptThatCannotRunHereGetsATask(t *testing.T) {
	for _, script := range []string{"/opt/missing", "/opt/python", "/opt/windows", "/bin/true stranger", "/home/check root"} {
		check := "vrrp_script c {\nscript " + strings.Replace(script, " ", "\nuser ", 1) + "\n}\n"
		for _, text := range []string{
			check + setuptest.FormatInstance("A", "10.9.0.110", "state MASTER\ntrack_script {\nc\n}"),
			setuptest.FormatInstance("A", "10.9.0.110", "state MASTER\nnotify_backup "+script),
		} {
			m := setuptest.NewMachine(setuptest.FakeDisk{"/opt/python": "#!/usr/bin/python\n", "/opt/windows": "#!/bin/sh\r\n", "/home/check": "#!/bin/sh\n"})
			m.RunsKeepalived = true
			m.RequireUser = func(name string) error {
				if name == "stranger" {
					return errors.New("no such user")
				}
				return nil
			}
			_, remarks := setuptest.ConvertKeepalived(t, m, request.Request{}, "global_defs {\nenable_script_security\nscript_user root\n}\n"+text)
			if !strings.Contains(remarks, setuptest.TaskPrefix) || strings.Contains(remarks, "as under keepalived") || strings.Contains(remarks, "either") {
				t.Errorf("%s gives\n%s", text, remarks)
			}
		}
	}
}

// keepalived 2 gives a command that begins with "</" to a shell, but quotes all later words.
func TestWordsAfterARedirectionAreNoShellCode(t *testing.T) {
	need.Programs(t, "/bin/bash")
	command, remarks := setuptest.ConvertCheck(t, `script "</dev/null printf [%s] 'a b' $0 ; echo c"`)
	if got, _ := setuptest.RunCommandLine(t, command); got != "[a b][$0][;][echo][c]" || !strings.Contains(remarks, "TO DO: the words after") {
		t.Errorf("%s prints %q\n%s", command, got, remarks)
	}
	if script.WorksInSandbox([]string{"</dev/tcp/127.0.0.1/80", "killall", "-0", "haproxy"}) {
		t.Error("a program after the redirection is taken to work in the sandbox")
	}
}

// keepalived looks for a program of that name, and runs the other scripts if there is none.
func TestNameOfACombinedScriptIsNoShellCode(t *testing.T) {
	for _, command := range []string{"eval 'echo wrong'", "A=b echo wrong", "if true"} {
		out, status := setuptest.RunCommandLine(t, script.CombineScripts([]spec.RoleScript{{Command: command}, {Command: "echo right"}}, ""))
		if strings.Contains(out, "wrong") || !strings.Contains(out, "right\n") || status != 1 {
			t.Errorf("%s: status %d, output %q", command, status, out)
		}
	}
}
