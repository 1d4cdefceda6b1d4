package checkd

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/commands"
	"saru/test/lib/need"
)

func TestDrainOfLastWorkingServerWarns(t *testing.T) {
	d := startWithThreeServers(t)
	d.broken[1].Store(true)
	d.awaitTable("1: 1=0 2=1 3=1")
	for _, server := range []string{"127.0.0.2", "127.0.0.1"} {
		if out := d.run("drain "+server, 0); strings.Contains(out, "warning") {
			t.Errorf("another server works, and the drain says: %s", out)
		}
	}
	d.run("drain 127.0.0.3", 0, "warning: this drain leaves no working real server for fwm 1")
	d.expectTable("1: 1=0 2=0 3=0")
}

func TestDrainOfLastWorkingServerAsksOnTerminal(t *testing.T) {
	need.Files(t, "/dev/ptmx")
	d := startWithThreeServers(t)
	d.run("drain 127.0.0.1", 0)
	d.run("drain 127.0.0.2", 0)
	const endOfInput = "\x04"
	for _, typed := range []string{"n\n", "\n", endOfInput, "y\n"} {
		d.expectTable("1: 1=0 2=0 3=1")
		keyboard, terminal := d.openTerminal()
		root := commands.NewRoot("test", d.options())
		root.SetArgs([]string{"--config", d.path("c.toml"), "drain", "127.0.0.3"})
		root.SetIn(terminal)
		root.SetOut(terminal)
		root.SetErr(terminal)
		result := make(chan error)
		go func() {
			err := root.ExecuteContext(t.Context())
			terminal.Close()
			result <- err
		}()
		shown, _ := bufio.NewReader(keyboard).ReadString(']')
		if !strings.Contains(shown, "no working real server for fwm 1") || !strings.HasSuffix(shown, "Drain anyway? [y/N]") {
			t.Errorf("the terminal shows %q", shown)
		}
		fmt.Fprint(keyboard, typed)
		if err := <-result; (err == nil) != (typed == "y\n") {
			t.Errorf("after the answer %q: %v", typed, err)
		}
	}
	d.expectTable("1: 1=0 2=0 3=0")
}

// openTerminal returns the two ends of a pseudo-terminal.
func (d *director) openTerminal() (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	d.must(err)
	d.Cleanup(func() { keyboard.Close() })
	d.must(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	d.must(err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	d.must(err)
	return keyboard, terminal
}

func TestUndrainWaitsUntilServerIsUp(t *testing.T) {
	d := startWithThreeServers(t)
	d.run("drain 127.0.0.1", 0)
	// The verdict is still "up" when the command begins.
	d.broken[1].Store(true)
	d.run("undrain 127.0.0.1 --wait 3s", 1, "127.0.0.1:0 in fwm 1 is down", "503")
	d.expectTable("1: 1=0 2=1 3=1")

	repair := time.AfterFunc(time.Second, func() { d.broken[1].Store(false) })
	defer repair.Stop()
	d.run("undrain 127.0.0.1 --wait 1m", 0)
	d.expectTable("1: 1=1 2=1 3=1")
}

func TestReplacedServersStayUntilSuccessorIsChecked(t *testing.T) {
	d := startWithThreeServers(t)
	const fallback = "fallback = '127.0.0.9'\n"
	d.configure(webService(1, "127.0.0.4 check=hangs") + fallback)
	d.run("reload", 0)
	d.expectTable("1: 1=1 2=1 3=1 4=0")
	d.run("force up 127.0.0.4", 0)
	d.awaitTable("1: 4=1")
}

func TestSchedulerThatDefeatsSlowStartIsRefusedUnlessAStartFindsIt(t *testing.T) {
	const refusal = `despite slow_start; set scheduler = "wrr"`
	d := newDirector(t)
	configure := func(servers, keys string) { d.configure(webService(1, servers) + "slow_start = '1h'\n" + keys) }
	configure("127.0.0.1", "")
	d.run("check --offline", 0)
	d.must(d.start())
	d.run("status", 0, "wrr")
	for _, scheduler := range []string{"wlc", "sed", "nq", "twos"} {
		configure("127.0.0.1", "scheduler = '"+scheduler+"'")
		for _, command := range []string{"check --offline", "check", "reload"} {
			if out := d.run(command, 2, refusal); strings.Count(strings.TrimSpace(out), "\n") > 0 {
				t.Errorf("%s says more than one line about %s:\n%s", command, scheduler, out)
			}
		}
	}

	d.stop()
	d.must(d.start())
	configure("127.0.0.1-2", "scheduler = 'twos'")
	d.run("reload", 0)
	d.run("status", 0, "twos", refusal)
}
