package setup

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"

	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// startCommand starts the daemons whose files this director has, now and at every boot.
const startCommand = "systemctl enable --now saru.target"

// enableCommand makes the daemons start at every boot, but not now.
const enableCommand = "systemctl enable saru.target"

// StartDaemons runs startCommand.
func StartDaemons(ctx context.Context) error {
	words := strings.Fields(startCommand)
	if out, err := exec.CommandContext(ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s; 'journalctl -u saru-target-start' names the daemon, and 'journalctl -u DAEMON' the cause", startCommand, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// isInContainer reports whether this is an application's container, which has neither systemd nor
// the ssh for 'saru push'. podman and our image set the variable.
func isInContainer() bool {
	_, err := exec.LookPath("systemctl")
	return err != nil && os.Getenv("container") != ""
}

// checkAndStart runs 'saru check', starts the daemons if asked to, and prints the next steps.
// Without --start a failed check is no error: the old software may still have the address.
func (c *Command) checkAndStart(ctx context.Context, daemons []string, mistakes likelyMistakes) error {
	cfg, err := settings.ReadAndRequirePrerequisites(c.ConfigPath)
	if err != nil {
		return err
	}
	report, err := c.inspect(ctx, cfg)
	if err != nil {
		return err
	}
	if !c.StartDaemons {
		c.printLabelled("BEFORE A START", report.Problems()...)
	}
	if c.isBrief() {
		report.PrintBriefly(c.Out)
	} else {
		report.Print(c.Out)
	}
	if report.Err != nil && c.StartDaemons {
		return fmt.Errorf("nothing was started: %w", report.Err)
	}
	if mistakes.wrongKey != "" {
		// The next steps would start this director, or give its key to the others.
		return c.postponeStart(ctx)
	}
	if c.isConversion() && c.StartDaemons && slices.Contains(daemons, "checkd") {
		if err := c.runPathChecks(ctx); err != nil {
			return fmt.Errorf("nothing was started: %w", err)
		}
	}
	if isInContainer() && !c.StartDaemons {
		c.printSwitchSteps(cfg.Shares)
		printServerSetups(c.Out, c.serverSetups)
		c.printStep("Copy the files to the other directors. To start, run on each host:", "docker compose up -d --no-deps "+strings.Join(daemons, " "))
		return nil
	}
	hasBriefSteps := c.isBrief() && !c.StartDaemons && c.ConfigPath == settings.DefaultPath
	if hasBriefSteps && len(cfg.Shares[0].JoinAddrs) > 1 {
		c.printLabelled("to copy", "saru push")
	}
	includesStart := c.printSwitchSteps(cfg.Shares)
	if hasBriefSteps {
		if !includesStart {
			c.printLabelled("to start", startCommand)
		}
		return nil
	}
	if c.StartDaemons {
		if err := StartDaemons(ctx); err != nil {
			return err
		}
		c.printLabelled("started", strings.Join(daemons, ", "))
	}
	c.printNextSteps(ctx, cfg)
	return nil
}

func (c *Command) inspect(ctx context.Context, cfg *settings.Config) (*preflight.Report, error) {
	isCopyBesideKeepalived := c.Import && floatingip.ReadVRRPState() == floatingip.VRRPRunning
	if (c.isBrief() || isCopyBesideKeepalived) && !c.StartDaemons {
		// The conversion's steps say what becomes of the old program's addresses.
		return preflight.InspectBeforeSwitch(ctx, cfg)
	}
	return preflight.Inspect(ctx, cfg, false)
}

// postponeStart keeps a director with another key than the others' stopped. It would take all
// clients whenever they are gone for some seconds, and not share them afterwards. With --start the
// daemons are still enabled, so that the director is complete once the operator has started them.
func (c *Command) postponeStart(ctx context.Context) error {
	if !c.StartDaemons {
		c.printLabelled("BEFORE A START", "take the files or the key of the running directors; see the TO DO")
		return nil
	}
	words := strings.Fields(enableCommand)
	if out, err := exec.CommandContext(ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", enableCommand, err, strings.TrimSpace(string(out)))
	}
	c.printLabelled("NOT STARTED", "the daemons are enabled, but this director does not fit the running ones; see the TO DO, or add --ignore key if those are another cluster's")
	return nil
}

func (c *Command) printNextSteps(ctx context.Context, cfg *settings.Config) {
	printServerSetups(c.Out, c.serverSetups)
	if c.StartDaemons {
		fmt.Fprintln(c.Out)
		AwaitFirstRequest(ctx, c.Out, cfg, 1)
	}
	if c.ConfigPath != settings.DefaultPath {
		// The commands below would use the files in the default folder.
		return
	}
	switch {
	case c.StartDaemons:
	case floatingip.ReadVRRPState() == floatingip.VRRPRunning:
		c.printStep("keepalived runs here. Follow the order of the conversion's steps, which end with:", startCommand)
	default:
		c.printStep("To start this director:", startCommand)
	}
	if first := cfg.Shares[0]; !c.Import && len(first.JoinAddrs) > 1 {
		if c.isConversion() && !c.StartDaemons {
			// The old program still runs there, and the operator decides when to switch.
			c.printStep("To give the files to the other directors, run here:", "saru push")
		} else {
			c.printStep("To set up and start the other directors, run here:", "saru push --start")
		}
	}
	if request := suggestRequest(cfg, c.firstService); request != "" {
		c.printStep("To test, ask the directors, and then call from a client:", "saru health", request)
	}
}

func (c *Command) printStep(text string, commands ...string) {
	fmt.Fprintf(c.Out, "\n%s\n\n  %s\n", text, strings.Join(commands, "\n  "))
}

// suggestRequest returns a command that calls a virtual address, or "" if there is none. v is
// the first service of --address, and may be zero.
func suggestRequest(cfg *settings.Config, v virtualAddr) string {
	at := netip.AddrPortFrom(v.Addr, v.port)
	switch i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses); {
	case i < 0:
		return ""
	case v.port == dnsPort:
		return fmt.Sprintf("dig @%v", v.Addr)
	case v.port == 0 || v.otherProtocol != "":
		return fmt.Sprintf("# your client program, with %s", settings.VIPText(cfg.Shares[i].VIPs[0]))
	case v.port == 80 || v.port == 8080:
		return fmt.Sprintf("curl -I 'http://%v/'", at)
	case v.port == 443:
		return fmt.Sprintf("curl -Ik 'https://%v/'", at)
	}
	return fmt.Sprintf("nc -vz %v %d", v.Addr, v.port)
}
