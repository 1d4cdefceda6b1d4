package push

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/command/reload"
	"saru/internal/command/setup"
	"saru/internal/command/ssh"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// A Command is one call of 'saru push'.
type Command struct {
	// ConfigPath is the path of saru.toml, on all directors.
	ConfigPath string
	// SSH is the value of --ssh.
	SSH string
	// Hosts names the other directors for ssh. Without any, they are those of cluster.join.
	Hosts         []string
	Start, DryRun bool
	// Force replaces the files of a push that this director has missed.
	Force bool

	Out io.Writer
}

// A director is this director or another one, with what has happened to it so far.
type director struct {
	host    string
	isLocal bool
	// plan is the reply to the validation, and later that to the write.
	plan reply
	// hasNewFiles is set once the write has been answered.
	hasNewFiles bool
	// outcome has the clauses about the reload and the start.
	outcome []string
	failure string
}

// A run is the state of a Command after its flags and files were accepted.
type run struct {
	*Command
	ssh       *ssh.Client
	source    *source
	directors []*director
}

// Run pushes, and prints a line for each director.
func (c *Command) Run(ctx context.Context) (err error) {
	if c.ConfigPath, err = filepath.Abs(c.ConfigPath); err != nil {
		return err
	}
	if err := c.checkFlags(); err != nil {
		return err
	}
	r := &run{Command: c}
	if r.source, err = readSource(ctx, c.ConfigPath); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it as root", err)
	} else if err != nil {
		return err
	}
	// readSource has validated the files already, so only the warning matters.
	if plan, err := reload.Prepare(ctx, c.ConfigPath); err == nil {
		plan.PrintWarning(c.Out)
	}
	r.source.offer.WillStart, r.source.offer.OverwritesNewer = c.Start, c.Force
	hosts := c.Hosts
	if len(hosts) == 0 {
		hosts = r.source.peers
	}
	r.directors = []*director{{host: r.source.addr, isLocal: true}}
	for _, host := range hosts {
		if !slices.ContainsFunc(r.directors, func(d *director) bool { return d.host == host }) {
			r.directors = append(r.directors, &director{host: host})
		}
	}
	if len(r.directors) > 1 {
		if r.ssh, err = ssh.NewClient(c.SSH); err != nil {
			return err
		}
		defer r.ssh.Close()
	}
	return r.takeSteps(ctx)
}

func (c *Command) checkFlags() error {
	if filepath.Base(c.ConfigPath) != filepath.Base(settings.DefaultPath) {
		return config.Invalidf("--config %q: name a file saru.toml; the other files are beside it", c.ConfigPath)
	}
	if c.Start && c.ConfigPath != settings.DefaultPath {
		return config.Invalidf("--start: the services read %s; leave out --config, or start the daemons yourself", settings.DefaultPath)
	}
	for _, host := range c.Hosts {
		if err := ssh.CheckHost(host); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) takeSteps(ctx context.Context) error {
	r.validateAll(ctx)
	if ctx.Err() != nil {
		return errors.New("interrupted; nothing was changed")
	}
	if len(r.listFailed()) > 0 {
		r.printLines(describeReadiness)
		return r.explainRefusal()
	}
	if r.DryRun {
		r.printLines(r.describePlan)
		r.printLeftOut()
		return nil
	}
	if !r.writeAll(ctx) {
		r.printLines(r.describeResult)
		return fmt.Errorf("no daemon was reloaded, but directors with new files use them at their next reload or start; remove the cause on %s, and push again", strings.Join(r.listFailed(), ", "))
	}
	r.reloadAndStartAll(ctx)
	r.printLines(r.describeResult)
	r.printLeftOut()
	if failed := r.listFailed(); len(failed) > 0 {
		return fmt.Errorf("the new files are in place, but not in force on %s; remove the cause, or undo your edit, and push again", strings.Join(failed, ", "))
	}
	r.testAfterStart(ctx)
	return nil
}

// testAfterStart ends with init's test, which a first director could not complete alone.
func (r *run) testAfterStart(ctx context.Context) {
	directors := slices.DeleteFunc(slices.Clone(r.directors), func(d *director) bool { return d.plan.IsWitness })
	if r.Start && slices.ContainsFunc(directors, func(d *director) bool { return len(d.plan.Stopped) > 0 }) {
		fmt.Fprintln(r.Out)
		setup.AwaitFirstRequest(ctx, r.Out, r.source.config, len(directors))
	}
}

// validateAll asks every director, so that one push shows all obstacles. It drops a director that
// was named twice, such as this one by its host name.
func (r *run) validateAll(ctx context.Context) {
	var distinct []*director
	for _, d := range r.directors {
		d.plan = r.ask(ctx, d, stepValidate)
		if d.failure != "" || !slices.ContainsFunc(distinct, func(o *director) bool { return o.plan.Addr == d.plan.Addr }) {
			distinct = append(distinct, d)
		}
	}
	r.directors = distinct
}

// writeAll begins with the directors that do not run, because their check for a start may fail.
// It stops at a failure, and reports whether there was none.
func (r *run) writeAll(ctx context.Context) bool {
	for _, wantsRunning := range []bool{false, true} {
		for _, d := range r.directors {
			if d.plan.IsWitness || d.hasNewFiles || slices.Contains(d.plan.Running, "saru") != wantsRunning {
				continue
			}
			d.plan = r.ask(ctx, d, stepWrite)
			d.hasNewFiles = d.failure == "" || len(d.plan.Written) > 0
			if d.failure != "" {
				return false
			}
		}
	}
	return true
}

// reloadAndStartAll goes on after a refused reload, since directors that agree are better than
// directors that differ. It starts none then, because the others may not accept them.
func (r *run) reloadAndStartAll(ctx context.Context) {
	for _, d := range r.directors {
		if len(d.plan.Running) > 0 {
			d.outcome = r.ask(ctx, d, stepReload).Notes
		}
	}
	mayStart := r.Start && len(r.listFailed()) == 0
	for _, d := range r.directors {
		switch stopped := strings.Join(d.plan.Stopped, ", "); {
		case stopped == "":
		case !mayStart:
			d.outcome = append(d.outcome, "not running: "+stopped+" (see --start)")
		case r.ask(ctx, d, stepStart).Refusal == "":
			d.outcome = append(d.outcome, "started "+stopped)
		}
	}
}

// ask has a director take a step, and records a failure.
func (r *run) ask(ctx context.Context, d *director, s step) (answer reply) {
	req := request{Running: d.plan.Running}
	if s == stepValidate || s == stepWrite {
		req = r.source.offer
	}
	var err error
	req.Step = s
	switch {
	case ctx.Err() != nil:
		err = errors.New("interrupted")
	case d.isLocal:
		req.isForSource = true
		answer = takeStep(ctx, r.ConfigPath, req)
	default:
		if answer, err = r.askBySSH(ctx, d.host, req); err != nil && s != stepValidate {
			err = fmt.Errorf("%w; whether the %s has happened is unknown", err, s)
		}
	}
	if err != nil {
		answer.Refusal = err.Error()
	}
	if answer.Refusal != "" {
		d.failure = answer.Refusal
	}
	return answer
}

func (r *run) askBySSH(ctx context.Context, host string, req request) (reply, error) {
	text, err := json.Marshal(req)
	if err != nil {
		return reply{}, err
	}
	out, err := r.ssh.Run(ctx, host, text, "push", "--receive", "--config", r.ConfigPath)
	if failure, is := errors.AsType[*ssh.Error](err); is && failure.IsTooOld() {
		return reply{}, errors.New("its saru is 0.2.0 or older; upgrade it")
	} else if err != nil {
		return reply{}, err
	}
	return parseReply(out)
}

func (r *run) listFailed() (hosts []string) {
	for _, d := range r.directors {
		if d.failure != "" {
			hosts = append(hosts, d.host)
		}
	}
	return hosts
}
