package main

import (
	"encoding/json"
	"errors"

	"github.com/spf13/cobra"

	"saru/internal/command/reload"
	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
)

func reloadCommand(f *cli.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reload", Short: "Make this director's daemons apply their edited files", Args: cli.NoArgs,
		Long: `Make saru, syncd and checkd on this director apply their files and the key file.

All files are validated first, and a mistake in one changes nothing. Then each
daemon gets a line that says what has changed, and what needs a restart. The
exit status is 0 unless a daemon has refused (2), or none could be asked (1).

Other directors keep their configuration; 'saru push' changes all of them.`,
		Example: "  saru reload",
	}
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	pid := cmd.Flags().Int("pid", 0, cli.PIDFlagHelp)
	cmd.MarkFlagsMutuallyExclusive("json", "pid")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cli.RestrictEditedFiles(cmd, f)
		if cmd.Flags().Changed("pid") {
			return cli.ReloadOneDaemon(cmd, func() (*control.Client, error) { return newControlClient(f) }, *pid)
		}
		plan, err := reload.Prepare(cmd.Context(), f.ConfigPath)
		if err != nil {
			return err
		}
		plan.PrintWarning(cmd.ErrOrStderr())
		outcomes := plan.Apply(cmd.Context())
		switch {
		case len(outcomes) == 0:
			return config.Invalidf("there is no %s; set up a cluster with 'saru init'", f.ConfigPath)
		case *asJSON:
			err = json.NewEncoder(cmd.OutOrStdout()).Encode(outcomes)
		default:
			outcomes.Print(cmd.OutOrStdout())
		}
		if refusal := outcomes.Err(); refusal != nil {
			// The daemon's line has the reason.
			return cli.ExitError(config.ExitStatus(refusal))
		}
		if !outcomes.IsAnyRunning() {
			return errors.New("the files are valid, but no daemon is running; start them with 'systemctl start saru.target'")
		}
		return err
	}
	return cmd
}
