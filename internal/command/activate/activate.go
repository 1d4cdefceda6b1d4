// Package activate brings a director's new files into force, for 'saru init' and 'saru push': it installs
// the drop-in for converted scripts, starts or reloads the daemons, and awaits the first request.
package activate

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/command/configdir"
	"saru/internal/command/reload"
	"saru/internal/daemon/checklist"
	"saru/internal/saru/settings"
)

// StartCommand starts the daemons whose files this director has, now and at every boot.
const StartCommand = "systemctl enable --now saru.target"

// StartDaemons runs StartCommand.
func StartDaemons(ctx context.Context) error {
	words := strings.Fields(StartCommand)
	if out, err := exec.CommandContext(ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s; 'journalctl -u saru-target-start' names the daemon, and 'journalctl -u DAEMON' the cause", StartCommand, err, strings.TrimSpace(string(out)))
	}
	return nil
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

// dropIn is a copy of packaging/systemd/saru-notify.conf, which a machine may lack because it is
// installed as documentation.
//
//go:embed saru-notify.conf
var dropIn []byte

const DropInPath = "/etc/systemd/system/saru.service.d/saru-notify.conf"

// privateUmask ends the drop-in unless it is for heartbeat's resources, which had the umask 022.
const privateUmask = "# As under keepalived, other users cannot read the files that scripts create.\nUMask=0077\n"

// resourcesPattern also matches the comment that a conversion writes in place of the key.
var resourcesPattern = regexp.MustCompile(`(?m)^#?resources *=`)

// WriteDropIn writes the drop-in below root, if the files ask for it and systemd runs. It leaves
// an existing one alone, so an empty file keeps the sandbox.
func WriteDropIn(f configdir.Files, root string) (wrote bool, _ error) {
	if _, err := os.Stat(filepath.Join(root, "/run/systemd/system")); err != nil || !f.AsksForDropIn() {
		return false, nil
	}
	path := filepath.Join(root, DropInPath)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return false, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	text := string(dropIn)
	if !resourcesPattern.Match(f[configdir.SaruFile]) {
		text += privateUmask
	}
	_, err = file.WriteString(text)
	if err = errors.Join(err, file.Close()); err != nil {
		// The next run would take a part of the file for the operator's own.
		return false, errors.Join(err, os.Remove(path))
	}
	return true, nil
}

// LiftSandbox lets the programs of a converted configuration do what they did before. It reports
// whether the drop-in is new. A saru that runs then keeps its sandbox until a restart.
// isForService is false unless the files are those that saru.service reads.
func LiftSandbox(ctx context.Context, w io.Writer, files configdir.Files, isForService, isBrief bool) (isNew bool, _ error) {
	const effect = "it removes the sandbox of saru.service, so that saru and your scripts have all of root's rights, as before the conversion"
	if !files.AsksForDropIn() {
		return false, nil
	}
	if !isForService {
		text := "under systemd your scripts may need " + DropInPath + ", which 'saru init' writes only without --dry_run and --config; " + effect
		if isBrief {
			text = "your scripts may need " + DropInPath + ", which removes the sandbox; --dry_run and --config leave it out"
		}
		checklist.PrintWrapped(w, "systemd", text)
		return false, nil
	}
	wrote, err := WriteDropIn(files, "/")
	if !wrote || err != nil {
		return false, err
	}
	if isBrief {
		checklist.PrintWrapped(w, "wrote", DropInPath+", which removes the sandbox of saru.service for your scripts")
	} else {
		checklist.PrintWrapped(w, "wrote", DropInPath+"; "+effect+"; to keep the sandbox, empty that file and run 'systemctl daemon-reload'")
	}
	if out, err := exec.CommandContext(ctx, "systemctl", "daemon-reload").CombinedOutput(); err != nil {
		checklist.PrintWrapped(w, "BEFORE A START", fmt.Sprintf("run 'systemctl daemon-reload', which failed: %v: %s", err, strings.TrimSpace(string(out))))
	}
	return true, nil
}

// InstallDropIn does for files in dir what 'saru init' does for converted scripts, and returns what
// it would print, in one line.
func InstallDropIn(ctx context.Context, files configdir.Files, dir string) (notes []string, isNew bool, _ error) {
	var out strings.Builder
	isNew, err := LiftSandbox(ctx, &out, files, filepath.Join(dir, configdir.SaruFile) == settings.DefaultPath, false)
	if out.Len() > 0 {
		notes = []string{strings.Join(strings.Fields(out.String()), " ")}
	}
	return notes, isNew, err
}
