// Package start checks the written files, and starts the daemons or prints what the operator must do on
// the directors, the real servers and the router.
package start

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"saru/health"
	"saru/internal/check/clientpath"
	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// A Step takes the last step of one call.
type Step struct {
	request.Options
	Out request.Printer
	// Cluster is zero for an import.
	Cluster spec.Cluster
	// HasWrongKey means that the other directors run with another key.
	HasWrongKey bool
	// HasOpenTasks means that a conversion differs from the old setup until the operator has acted.
	HasOpenTasks bool
}

// Run does what the flags ask for once the files are in place, and prints the next steps. update is nil
// without --force.
func (s Step) Run(ctx context.Context, files configdir.Files, cfg *settings.Config, update *configdir.Update) error {
	if s.DryRun {
		if text := preflight.DescribeTakenPort(cfg.Shares...); text != "" {
			s.Out.PrintLabelled("WARNING", text)
		}
		s.warnOfGatewayLimits(cfg)
		PrintServerSetups(s.Out, s.Cluster)
		return nil
	}
	if s.Force {
		if isDone, err := s.reloadAfterUpdate(ctx, update); isDone {
			s.warnOfGatewayLimits(cfg)
			return err
		}
	}
	return s.checkAndStart(ctx, files.Daemons())
}

// reloadAfterUpdate brings imported files into force. isDone is false if the daemons are still to
// be started.
func (s Step) reloadAfterUpdate(ctx context.Context, u *configdir.Update) (isDone bool, _ error) {
	running := u.Running.Names()
	if len(running) == 0 {
		return false, nil
	}
	s.Out.PrintLabelled("note", u.DescribeRemovedDaemons()...)
	if !s.Import {
		s.Out.PrintLabelled("note", "the running daemons keep their old configuration until 'saru push' or 'saru reload'")
		return !s.StartDaemons, nil
	}
	outcomes, err := activate.ReloadDaemons(ctx, s.ConfigPath, running)
	outcomes.Print(s.Out)
	if err != nil {
		// Status 2 would say that nothing was changed.
		return true, fmt.Errorf("%v; the new files stay in place, so remove the cause and run 'saru reload', or move the files NAME%s back", err, configdir.OldSuffix)
	}
	return !s.StartDaemons && slices.Contains(running, "saru"), nil
}

// warnOfGatewayLimits is for a run that ends without the warnings of 'saru check'.
func (s Step) warnOfGatewayLimits(cfg *settings.Config) {
	if text := preflight.DescribeGatewayLimits(cfg.Shares); text != "" {
		s.Out.PrintLabelled("WARNING", text)
	}
}

// enableCommand makes the daemons start at every boot, but not now.
const enableCommand = "systemctl enable saru.target"

// isInContainer reports whether this is an application's container, which has neither systemd nor
// the ssh for 'saru push'. podman and our image set the variable.
func isInContainer() bool {
	_, err := exec.LookPath("systemctl")
	return err != nil && os.Getenv("container") != ""
}

// checkAndStart runs 'saru check', starts the daemons if asked to, and prints the next steps.
// Without --start a failed check is no error: the old software may still have the address.
func (s Step) checkAndStart(ctx context.Context, daemons []string) error {
	cfg, err := settings.ReadAndRequirePrerequisites(s.ConfigPath)
	if err != nil {
		return err
	}
	report, err := s.inspect(ctx, cfg)
	if err != nil {
		return err
	}
	if !s.StartDaemons {
		s.Out.PrintLabelled("BEFORE A START", report.Problems()...)
	}
	if s.Out.IsBrief {
		report.PrintBriefly(s.Out)
	} else {
		report.Print(s.Out)
	}
	if report.Err != nil && s.StartDaemons {
		return fmt.Errorf("nothing was started: %w", report.Err)
	}
	// Configuration management runs the same line again after the operator has started the daemons.
	if s.HasOpenTasks && s.StartDaemons && !slices.Contains(configdir.FindRunningDaemons(s.ConfigPath).Names(), "saru") {
		return fmt.Errorf("nothing was started: act on each TO DO, and then run '%s'", activate.StartCommand)
	}
	if s.HasWrongKey {
		// The next steps would start this director, or give its key to the others.
		return s.postponeStart(ctx)
	}
	if s.Cluster.IsConversion() && s.StartDaemons && slices.Contains(daemons, "checkd") {
		if err := runPathChecks(ctx, s.ConfigDir()); err != nil {
			return fmt.Errorf("nothing was started: %w", err)
		}
	}
	if isInContainer() && !s.StartDaemons {
		s.PrintSwitchSteps(cfg.Shares)
		PrintServerSetups(s.Out, s.Cluster)
		s.Out.PrintStep("Copy the files to the other directors. To start, run on each host:", "docker compose up -d --no-deps "+strings.Join(daemons, " "))
		return nil
	}
	hasBriefSteps := s.Out.IsBrief && !s.StartDaemons && s.ConfigPath == settings.DefaultPath
	if hasBriefSteps && len(cfg.Shares[0].JoinAddrs) > 1 {
		s.Out.PrintLabelled("to copy", "saru push")
	}
	includesStart := s.PrintSwitchSteps(cfg.Shares)
	if hasBriefSteps {
		if !includesStart {
			s.Out.PrintLabelled("to start", activate.StartCommand)
		}
		return nil
	}
	if s.StartDaemons {
		if err := activate.StartDaemons(ctx); err != nil {
			return err
		}
		s.Out.PrintLabelled("started", strings.Join(daemons, ", "))
	}
	s.printNextSteps(ctx, cfg)
	return nil
}

func (s Step) inspect(ctx context.Context, cfg *settings.Config) (*preflight.Report, error) {
	isCopyBesideKeepalived := s.Import && floatingip.ReadVRRPState() == floatingip.VRRPRunning
	if (s.Out.IsBrief || isCopyBesideKeepalived) && !s.StartDaemons {
		// The conversion's steps say what becomes of the old program's addresses.
		return preflight.InspectBeforeSwitch(ctx, cfg)
	}
	return preflight.Inspect(ctx, cfg, false)
}

// postponeStart keeps a director with another key than the others' stopped. It would take all
// clients whenever they are gone for some seconds, and not share them afterwards. With --start the
// daemons are still enabled, so that the director is complete once the operator has started them.
func (s Step) postponeStart(ctx context.Context) error {
	if !s.StartDaemons {
		s.Out.PrintLabelled("BEFORE A START", "take the files or the key of the running directors; see the TO DO")
		return nil
	}
	words := strings.Fields(enableCommand)
	if out, err := exec.CommandContext(ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", enableCommand, err, strings.TrimSpace(string(out)))
	}
	s.Out.PrintLabelled("NOT STARTED", "the daemons are enabled, but this director does not fit the running ones; see the TO DO, or add --ignore key if those are another cluster's")
	return nil
}

func (s Step) printNextSteps(ctx context.Context, cfg *settings.Config) {
	PrintServerSetups(s.Out, s.Cluster)
	if s.StartDaemons {
		fmt.Fprintln(s.Out)
		activate.AwaitFirstRequest(ctx, s.Out, cfg, 1)
	}
	if s.ConfigPath != settings.DefaultPath {
		// The commands below would use the files in the default folder.
		return
	}
	switch {
	case s.StartDaemons:
	case floatingip.ReadVRRPState() == floatingip.VRRPRunning:
		s.Out.PrintStep("keepalived runs here. Follow the order of the conversion's steps, which end with:", activate.StartCommand)
	default:
		s.Out.PrintStep("To start this director:", activate.StartCommand)
	}
	if first := cfg.Shares[0]; !s.Import && len(first.JoinAddrs) > 1 {
		if s.Cluster.IsConversion() && !s.StartDaemons {
			// The old program still runs there, and the operator decides when to switch.
			s.Out.PrintStep("To give the files to the other directors, run here:", "saru push")
		} else {
			s.Out.PrintStep("To set up and start the other directors, run here:", "saru push --start")
		}
	}
	if request := suggestRequest(cfg, s.Cluster); request != "" {
		s.Out.PrintStep("To test, ask the directors, and then call from a client:", "saru health", request)
	}
}

// suggestRequest returns a command that calls a virtual address, or "" if there is none.
func suggestRequest(cfg *settings.Config, c spec.Cluster) string {
	var v spec.VirtualAddr
	if c.Source != nil && len(c.Source.VirtualAddrs) > 0 {
		v = c.Source.VirtualAddrs[max(0, slices.IndexFunc(c.Source.VirtualAddrs, spec.VirtualAddr.HasPort))]
	}
	at := netip.AddrPortFrom(v.Addr, v.Port)
	switch i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses); {
	case i < 0:
		return ""
	case v.Port == spec.DNSPort:
		return fmt.Sprintf("dig @%v", v.Addr)
	case v.Port == 0 || v.OtherProtocol != "":
		return fmt.Sprintf("# your client program, with %s", settings.VIPText(cfg.Shares[i].VIPs[0]))
	case v.Port == 80 || v.Port == 8080:
		return fmt.Sprintf("curl -I 'http://%v/'", at)
	case v.Port == 443:
		return fmt.Sprintf("curl -Ik 'https://%v/'", at)
	}
	return fmt.Sprintf("nc -vz %v %d", v.Addr, v.Port)
}

// runPathChecks returns an error if the path check would take out all servers of a service.
// The servers of a converted file have served clients so far, and a start must not end that.
func runPathChecks(ctx context.Context, dir string) error {
	l := configdir.NewLoader()
	conf, err := l.Load(ctx, filepath.Join(dir, configdir.CheckdFile))
	if err != nil {
		return err
	}
	prober := clientpath.NewProber()
	var faults sync.Map
	var g errgroup.Group
	g.SetLimit(256)
	for _, p := range conf.Probes {
		if _, is := p.Check.Protocol.(*health.Path); is {
			g.Go(func() error {
				// A check that cannot run takes no server out, but after a reboot it lets none
				// in. A fault without a remedy means that the server is down, so it serves no
				// clients now either.
				if fault, err := prober.Run(ctx, p, false); err != nil {
					faults.Store(p, fmt.Errorf("the path check cannot run for %s: %w", p.Service.Label(), err))
				} else if clientpath.Remedy(p, string(fault)) != nil {
					faults.Store(p, fmt.Errorf("all servers of %s fail the path check (%s); 'checkd check --probe' has the commands that repair them", p.Service.Label(), fault))
				}
				return ctx.Err()
			})
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, service := range conf.Services {
		var fault any
		passes := func(s health.Server) bool {
			return !slices.ContainsFunc(s.Probes, func(p *health.TargetCheck) (failed bool) {
				fault, failed = faults.Load(p)
				return failed
			})
		}
		if len(service.Servers) > 0 && !slices.ContainsFunc(service.Servers, passes) {
			return fault.(error)
		}
	}
	return nil
}
