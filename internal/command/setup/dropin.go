package setup

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/saru/settings"
)

// dropIn is a copy of packaging/systemd/saru-notify.conf, which a machine may lack because it is
// installed as documentation.
//
//go:embed saru-notify.conf
var dropIn []byte

const dropInPath = "/etc/systemd/system/saru.service.d/saru-notify.conf"

// dropInRequest is a line of saru.toml, so that it reaches the other directors, and is harmless
// to older releases there.
const dropInRequest = "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf.\n"

// needsDropIn reports whether the shares run programs of the old setup, or watch files, that may
// not work in the sandbox of saru.service.
func (cs *clusterSpec) needsDropIn() bool {
	scriptNeedsIt := func(c roleScript) bool {
		words, err := settings.SplitCommandLine(c.command)
		return err != nil || !worksInSandbox(words, c.user)
	}
	var forms []*shareSpec
	for _, s := range cs.shares {
		forms = append(forms, s.listForms()...)
	}
	return slices.ContainsFunc(forms, func(s *shareSpec) bool {
		return len(s.resources) > 0 || cs.electsOwner() && slices.ContainsFunc(s.scripts, scriptNeedsIt) ||
			slices.ContainsFunc(s.trackers, func(t trackerSpec) bool { return t.needsDropIn })
	})
}

// worksInSandbox reports whether a command is known to work in the sandbox. We cannot know what a
// script needs, and even 'killall -0' fails there.
func worksInSandbox(words []string, user string) bool {
	namesFile := func(arg string) bool {
		return strings.Contains(arg, "/") && arg != "/dev/null" && !strings.HasPrefix(arg, "http://") && !strings.HasPrefix(arg, "https://")
	}
	isSystemProgram := slices.Contains([]string{".", "/bin", "/sbin", "/usr/bin", "/usr/sbin"}, filepath.Dir(words[0]))
	isKnown := isSystemProgram && slices.Contains([]string{"curl", "logger", "nc", "pgrep", "pidof", "systemctl"}, filepath.Base(words[0]))
	onlyConnects := len(words) == 1 && strings.HasPrefix(words[0], "</dev/tcp/")
	return user == "" && (isKnown || onlyConnects) && !slices.ContainsFunc(words[1:], namesFile)
}

// asksForDropIn reports whether saru.toml has the comment dropInRequest, and still has a [[track]]
// or [share.notify] section, whose programs are the reason for it.
func (f Files) asksForDropIn() bool {
	hasLine := func(line string) bool { return bytes.Contains(f[saruFileName], []byte("\n"+line)) }
	return hasLine(dropInRequest) && (hasLine(trackSectionHeader) || hasLine(notifySectionHeader) || hasLine(overrideNotifyHeader))
}

// installDropIn writes the drop-in below root, if the files ask for it and systemd runs. It leaves
// an existing one alone, so an empty file keeps the sandbox.
func (f Files) installDropIn(root string) (wrote bool, _ error) {
	if _, err := os.Stat(filepath.Join(root, "/run/systemd/system")); err != nil || !f.asksForDropIn() {
		return false, nil
	}
	path := filepath.Join(root, dropInPath)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return false, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	_, err = file.Write(dropIn)
	if err = errors.Join(err, file.Close()); err != nil {
		// The next run would take a part of the file for the operator's own.
		return false, errors.Join(err, os.Remove(path))
	}
	return true, nil
}

// liftSandbox lets the programs of a converted configuration do what they did before. It reports
// whether the drop-in is new. A saru that runs then keeps its sandbox until a restart.
func (c *Command) liftSandbox(ctx context.Context, files Files) (isNew bool, _ error) {
	const effect = "it removes the sandbox of saru.service, so that saru and your scripts have all of root's rights, as before the conversion"
	if !files.asksForDropIn() {
		return false, nil
	}
	// saru.service reads only the default file.
	if c.DryRun || c.ConfigPath != settings.DefaultPath {
		text := "under systemd your scripts may need " + dropInPath + ", which 'saru init' writes only without --dry_run and --config; " + effect
		if c.isBrief() {
			text = "your scripts may need " + dropInPath + ", which removes the sandbox; --dry_run and --config leave it out"
		}
		c.printLabelled("systemd", text)
		return false, nil
	}
	wrote, err := files.installDropIn("/")
	if !wrote || err != nil {
		return false, err
	}
	if c.isBrief() {
		c.printLabelled("wrote", dropInPath+", which removes the sandbox of saru.service for your scripts")
	} else {
		c.printLabelled("wrote", dropInPath+"; "+effect+"; to keep the sandbox, empty that file and run 'systemctl daemon-reload'")
	}
	if out, err := exec.CommandContext(ctx, "systemctl", "daemon-reload").CombinedOutput(); err != nil {
		c.printLabelled("BEFORE A START", fmt.Sprintf("run 'systemctl daemon-reload', which failed: %v: %s", err, strings.TrimSpace(string(out))))
	}
	return true, nil
}
