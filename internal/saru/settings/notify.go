package settings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/config"
	"saru/internal/daemon/program"
)

const (
	defaultNotifyTimeout = 30 * time.Second
	// defaultRoutedRepeat is notify.repeat in mode routed. In mode single the default is never, because
	// a script from keepalived may restart a server.
	defaultRoutedRepeat = time.Minute
)

// A NotifySection is [notify], or a share's own [share.notify].
type NotifySection struct {
	RunCommand         string           `toml:"run"`
	Resources          []string         `toml:"resources"`
	KeepalivedCommand  string           `toml:"keepalived"`
	VRRPInstanceName   string           `toml:"instance"`
	IsVRRPSyncGroup    bool             `toml:"group"`
	MasterCommand      string           `toml:"master"`
	BackupCommand      string           `toml:"backup"`
	FaultCommand       string           `toml:"fault"`
	StopCommand        string           `toml:"stop"`
	User               string           `toml:"user"`
	Timeout            config.Duration  `toml:"timeout"`
	VRRPPriority       int              `toml:"priority"`
	DetachAfter        config.Duration  `toml:"detach_after"`
	HasKeepalivedRoles bool             `toml:"keepalived_roles"`
	Repeat             *config.Duration `toml:"repeat"`
	MailRecipients     []string         `toml:"mail"`
	MailServer         string           `toml:"mail_server"`
	MailSender         string           `toml:"mail_from"`
}

// Notify is a validated NotifySection.
type Notify struct {
	// ProgramByKey holds the command lines by key, such as "run", "keepalived" or "master".
	ProgramByKey map[string][]string
	// ResourceScripts holds a script and its arguments for each resource.
	ResourceScripts  [][]string
	VRRPInstanceName string
	IsVRRPSyncGroup  bool
	User             string
	Timeout          time.Duration
	// VRRPPriority is 0 if the weight stands in for it.
	VRRPPriority int
	// DetachAfter is how long a role's script holds up the next. If it is 0, the script is killed
	// at Timeout instead.
	DetachAfter time.Duration
	// HasKeepalivedRoles is set if the scripts see no BACKUP before STOP, or before a first FAULT.
	HasKeepalivedRoles bool
	// Repeat is how often the elected director runs notify.master again, or 0 for never.
	Repeat time.Duration
	Mail   Mail
}

func (f *File) validateNotify(s *Share) (err error) {
	n, section := &f.Notify, "notify"
	if f.Share.Notify != nil {
		n, section = f.Share.Notify, "share.notify"
	}
	if len(f.Notify.Resources) > 0 && (len(f.additionalShares) > 0 || f.Share.Notify != nil) {
		return config.Invalidf("notify.resources: resources follow one share; move the key to that share's [share.notify]")
	}
	s.Notify, err = n.validate(s.ID)
	if err = cmp.Or(err, f.checkUser(n.User)); err != nil {
		return config.Invalidf("%s.%v", section, err)
	}
	var repeat time.Duration
	if n.Repeat != nil {
		repeat = n.Repeat.Std()
	} else if s.Mode.IsRouted() {
		repeat = defaultRoutedRepeat
	}
	switch {
	case repeat != 0 && (repeat < time.Second || repeat > 24*time.Hour):
		return config.Invalidf("%s.repeat = %q: use 1s to 24h, or 0s for never", section, *n.Repeat)
	case s.ElectsOwner():
		s.Notify.Repeat = repeat
	case f.Share.Notify != nil:
		return n.refuseUnusedRepeat(section)
	}
	return nil
}

// validate validates the section for the share with the given id. Its errors begin with the
// key. They quote no command line, which may hold a secret.
func (n *NotifySection) validate(share int) (v Notify, err error) {
	v = Notify{
		ProgramByKey: map[string][]string{}, VRRPInstanceName: cmp.Or(n.VRRPInstanceName, fmt.Sprint("VI_", share)), IsVRRPSyncGroup: n.IsVRRPSyncGroup,
		User: n.User, Timeout: cmp.Or(n.Timeout.Std(), defaultNotifyTimeout),
		VRRPPriority: n.VRRPPriority, DetachAfter: n.DetachAfter.Std(), HasKeepalivedRoles: n.HasKeepalivedRoles,
	}
	if v.VRRPPriority < 0 || v.VRRPPriority > 255 {
		return v, fmt.Errorf("priority = %d: use 1 to 255, or 0 for cluster.weight", v.VRRPPriority)
	}
	if v.DetachAfter < 0 || v.DetachAfter > 10*time.Minute {
		return v, fmt.Errorf("detach_after = %q: use up to 10m, or 0s to kill a script at its timeout", v.DetachAfter)
	}
	if v.Timeout < 100*time.Millisecond || v.Timeout > 24*time.Hour {
		return v, fmt.Errorf("timeout = %q: use 100ms to 24h", v.Timeout)
	}
	for _, p := range []struct{ key, line string }{
		{"run", n.RunCommand}, {"keepalived", n.KeepalivedCommand}, {"master", n.MasterCommand}, {"backup", n.BackupCommand}, {"fault", n.FaultCommand}, {"stop", n.StopCommand},
	} {
		if strings.TrimSpace(p.line) == "" {
			continue
		}
		if v.ProgramByKey[p.key], err = SplitCommandLine(p.line); err != nil {
			return v, fmt.Errorf("%s: %w", p.key, err)
		}
	}
	for i, word := range n.Resources {
		args, err := parseResource(strings.TrimSpace(word))
		if err != nil {
			return v, fmt.Errorf("resources: entry %d: %w", i+1, err)
		}
		v.ResourceScripts = append(v.ResourceScripts, args)
	}
	v.Mail, err = Mail{n.MailRecipients, n.MailServer, n.MailSender}.Validate()
	return v, err
}

// SplitCommandLine splits the value of a key such as notify.run into words.
func SplitCommandLine(line string) ([]string, error) {
	args, err := health.SplitCommand(line)
	for _, operator := range []string{"|", "||", "&&", ";", ">", ">>", "2>&1"} {
		if slices.Contains(args, operator) {
			return nil, fmt.Errorf("%s needs a shell; write \"sh -c '...'\"", operator)
		}
	}
	return args, err
}

// parseResource parses one word of a line of haresources, "script::argument::argument". It
// finds the script as scriptpath in heartbeat's ResourceManager does.
func parseResource(word string) ([]string, error) {
	host, _, _ := strings.Cut(word, "/")
	if _, err := netip.ParseAddr(host); err == nil {
		return nil, errors.New("move the address to share.addresses")
	}
	args := slices.DeleteFunc(strings.Split(word, "::"), func(arg string) bool { return arg == "" })
	if len(args) == 0 || !filepath.IsAbs(args[0]) && strings.ContainsAny(args[0], "/ \t") {
		return nil, errors.New(`name one script, with arguments as in "script::one::two"`)
	}
	if name := args[0]; !filepath.IsAbs(name) {
		args[0] = "/etc/ha.d/resource.d/" + name
		if !fileExists(args[0]) {
			args[0] = "/etc/init.d/" + name
		}
	}
	return args, nil
}

// ListPrograms returns the command lines of the resources and of all keys, in a fixed order.
func (n *Notify) ListPrograms() [][]string {
	return slices.Concat(n.ResourceScripts, slices.SortedFunc(maps.Values(n.ProgramByKey), slices.Compare))
}

// warnings names programs that are missing or unsafe. None of that keeps a director from serving.
func (n *Notify) warnings() (all []string) {
	for _, args := range n.ListPrograms() {
		if warning := programWarning(args, n.User); warning != "" {
			all = append(all, "notify: "+warning)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// programWarning says that a program is missing or unsafe, or returns "".
func programWarning(args []string, user string) string {
	name := program.NameForLog(args[0])
	if _, err := exec.LookPath(args[0]); err != nil {
		return fmt.Sprintf("%q is missing or not executable; install it, or run 'chmod +x'", name)
	}
	if err := (program.Command{Args: args, User: user}).CheckOwnership(context.Background()); err != nil {
		return fmt.Sprintf("%q is %v", name, err)
	}
	return ""
}

// checkCommonRepeat refuses a notify.repeat that applies to none of the shares.
func (c *Config) checkCommonRepeat() error {
	usesIt := func(s *Share) bool { return s.ElectsOwner() && s.File.Share.Notify == nil }
	if slices.ContainsFunc(c.Shares, usesIt) {
		return nil
	}
	return c.File.Notify.refuseUnusedRepeat("notify")
}

// refuseUnusedRepeat accepts a default, as it does for the other keys that a mode does not use.
func (n *NotifySection) refuseUnusedRepeat(section string) error {
	if n.Repeat == nil || n.Repeat.Std() == defaultRoutedRepeat {
		return nil
	}
	return config.Invalidf("%s.repeat = %q: only in mode single, or in mode routed with share.prefer; remove the key", section, *n.Repeat)
}
