package script_test

import (
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

// convertTracker converts a vrrp_script on a machine that has all programs of the system, and the script /opt/check.
func convertTracker(t *testing.T, statements, script string) string {
	m := setuptest.NewMachine(setuptest.FakeDisk{"/opt/check": script, "/root/check": script})
	findScript := m.FindProgram
	m.FindProgram = func(name string) machine.Program {
		if strings.HasSuffix(name, "/check") {
			return findScript(name)
		}
		return machine.Program{Path: name, IsExecutable: true, IsBinary: true}
	}
	text := "vrrp_script s {\ninterval 2\nfall 3\n" + statements + "\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", "track_script {\ns\n}")
	file, _ := setuptest.ConvertKeepalived(t, m, request.Request{}, text)
	return file
}

func TestCommonTrackersKeepTheSandbox(t *testing.T) {
	for _, c := range []struct {
		command, user, process string
		needsDropIn            bool
	}{
		{command: "killall -0 haproxy", process: "haproxy"},
		{command: "/usr/bin/killall -q -0 'php-fpm8.2'", process: "php-fpm8.2"},
		{command: "/bin/sh -c 'killall -s 0 nginx >/dev/null 2>&1'", process: "nginx"},
		{command: "/usr/bin/pgrep -x nginx", user: "nobody", process: "nginx"},
		{command: "pkill -0 -x nginx", process: "nginx"},
		// These mean something else than a process of just that name.
		{command: "killall -0 haproxy", user: "nobody", process: "haproxy"},
		{command: "killall -0 haproxy nginx"},
		{command: "killall -HUP haproxy"},
		{command: "killall -0 a-name-of-many-letters"},
		{command: "killall -0 keepalived"},
		{command: "sh -c '! killall -0 haproxy'"},
		{command: "sh -c 'killall -0 haproxy || exit 0'"},
		{command: "pgrep nginx"},
		{command: "pgrep -x php.fpm"},
		{command: "pkill -0 nginx"},
		{command: "/usr/sbin/pidof haproxy"},
		{command: "sh -c 'kill -0 $(cat /var/run/haproxy.pid)'"},
		{command: "systemctl is-active --quiet nginx"},
		{command: "curl -fs -o /dev/null http://localhost/", user: "nobody"},
		{command: "nc -z 127.0.0.1 80"},
		{command: "bash -c '</dev/tcp/127.0.0.1/80'"},
		// killall reads /proc/PID/exe for a path, which needs CAP_SYS_PTRACE.
		{command: "killall -0 /usr/sbin/haproxy", needsDropIn: true},
		{command: "/opt/killall -0 haproxy", needsDropIn: true},
		{command: "sh -c 'kill -0 $(cat /run/mysqld/mysqld.pid)'", needsDropIn: true},
		{command: "sh -c 'killall -0 haproxy >log'", needsDropIn: true},
		{command: "sudo killall -0 haproxy", needsDropIn: true},
	} {
		file := convertTracker(t, "script \""+c.command+"\"\nuser "+c.user, "")
		_, trackers := setuptest.ParseSaruTOML(t, file)
		got := trackers[0]
		keepsTiming := got.Interval.String() == "2s" && *got.Fall == 3
		if got.Process != c.process || c.process == "" && got.User != c.user || !keepsTiming || strings.Contains(file, configdir.DropInRequest) != c.needsDropIn {
			t.Errorf("%+v gives\n%s", c, file)
		}
	}
}

func TestCheckScriptKeepsTheSandboxOnlyIfAllOfItIsKnownToWork(t *testing.T) {
	const countsProcesses = "#!/bin/bash\n# See /usr/share/doc.\nPATH=/usr/sbin:/usr/bin\nA=`ps -C nginx --no-header | wc -l`\n" +
		"if [ $A -eq 0 ] || [ $(pgrep -c nginx) = 0 ]; then\n  systemctl restart nginx &>/dev/null\n  sleep 2\n  exit 1\nfi\n"
	for _, c := range []struct {
		command, script string
		needsDropIn     bool
	}{
		{"/opt/check", countsProcesses, false},
		{"/bin/bash /opt/check 80", countsProcesses, false},
		{"/opt/check", "#!/bin/sh\nURL=http://localhost/\n[ \"$(curl -s $URL)\" = ok ] || systemctl stop keepalived\n", false},
		{"/root/check", countsProcesses, true},
		{"/opt/check /var/log/check", countsProcesses, true},
		{"/opt/check", countsProcesses + "/usr/sbin/nginx\n", true},
		{"/opt/check", countsProcesses + "echo \"$(mysql -e status)\"\n", true},
		{"/opt/check", countsProcesses + "date >>$LOG\n", true},
		{"/opt/check", countsProcesses + "FLAG=/tmp/away\ntest ! -e $FLAG\n", true},
		{"/opt/check", countsProcesses + "[ $(echo 1) -a -e /tmp/away ]\n", true},
		{"/opt/check", countsProcesses + "$1\n", true},
		{"/opt/check", "#!/bin/python3\nexit(0)\n", true},
	} {
		if file := convertTracker(t, "script \""+c.command+"\"", c.script); strings.Contains(file, configdir.DropInRequest) != c.needsDropIn {
			t.Errorf("%+v gives\n%s", c, file)
		}
	}
}
