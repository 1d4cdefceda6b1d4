package setup

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"saru/internal/base/printable"
	"saru/internal/command/reload"
	"saru/internal/saru/settings"
)

// A RunningDaemon listens on its control socket.
type RunningDaemon struct{ Name, Socket string }

// RunningDaemons are in the order in which they start.
type RunningDaemons []RunningDaemon

// FindRunningDaemons looks at the sockets that the files beside configPath name. These files may be
// missing or broken.
func FindRunningDaemons(configPath string) (running RunningDaemons) {
	// A director without readable files has the default sockets.
	files, _ := ReadFiles(filepath.Dir(configPath))
	saru, defaults := readValuesDespiteMistakes(files[saruFileName]), settings.DefaultFile().Control
	for _, d := range []RunningDaemon{{"checkd", defaults.CheckdSocket}, {"syncd", defaults.SyncdSocket}, {"saru", defaults.Socket}} {
		own, _ := readValuesDespiteMistakes(files[d.Name+".toml"])["control.socket"].(string)
		knownToSaru, _ := saru["control."+d.Name].(string)
		d.Socket = cmp.Or(own, knownToSaru, d.Socket)
		if conn, err := net.DialTimeout("unix", d.Socket, time.Second); err == nil {
			conn.Close()
			running = append(running, d)
		}
	}
	return running
}

// Names returns the daemons' names.
func (r RunningDaemons) Names() (names []string) {
	for _, d := range r {
		names = append(names, d.Name)
	}
	return names
}

// ReloadDaemons reloads after an update. running names the daemons that ran before it. A refusal
// is an error too.
func ReloadDaemons(ctx context.Context, configPath string, running []string) (reload.Outcomes, error) {
	outcomes, err := reload.All(ctx, configPath)
	for i, o := range outcomes {
		if o.State == reload.NotRunning && slices.Contains(running, o.Daemon) {
			outcomes[i].State, outcomes[i].Reason = reload.Failed, "it does not answer on the socket that the new files name; restart it"
		}
	}
	return outcomes, cmp.Or(err, outcomes.Err())
}

// describeRemovedDaemons returns a note for each daemon that runs although the update removes its file.
func (u *Update) describeRemovedDaemons() (notes []string) {
	for _, name := range u.Removed {
		if daemon := strings.TrimSuffix(name, ".toml"); slices.Contains(u.Running.Names(), daemon) {
			notes = append(notes, fmt.Sprintf("%s runs, but has no file any more: run 'systemctl disable --now %[1]s'", daemon))
		}
	}
	return notes
}

// ListTasks returns what the operator must look at after the update: daemons without a file, and
// on a new director what differs from its own keepalived.conf.
func (u *Update) ListTasks(ctx context.Context, m *Machine, sent []VRRPPriority) []string {
	tasks := u.describeRemovedDaemons()
	if u.present[saruFileName] == nil {
		tasks = append(tasks, printable.Strings(m.compareWithOwnConfig(ctx, u.Files, u.dir, sent...))...)
	}
	return tasks
}

// InstallDropIn does for an applied update what 'saru init' does for converted scripts, and
// returns what it would print, in one line.
func (u *Update) InstallDropIn(ctx context.Context) (notes []string, isNew bool, _ error) {
	var out strings.Builder
	c := Command{ConfigPath: filepath.Join(u.dir, saruFileName), Out: &out}
	isNew, err := c.liftSandbox(ctx, u.Files)
	if out.Len() > 0 {
		notes = []string{strings.Join(strings.Fields(out.String()), " ")}
	}
	return notes, isNew, err
}
