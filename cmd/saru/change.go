package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"saru/internal/cli"
	"saru/internal/config"
	"saru/internal/printable"
	"saru/internal/saru/api"
	"saru/internal/saru/engine"
	"saru/internal/saru/route"
	"saru/partition"
)

func drainCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "drain [DIRECTOR]", Short: "Move a director's share to the others, and wait until it has moved", Args: acceptAtMostOneDirector,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := resolveTargetDirector(cmd.Context(), f, args)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), max(engine.DrainTimeout, route.MaxDrainTime)+cli.RequestTimeout)
			defer cancel()
			done := cli.ShowProgress(ctx, cmd.ErrOrStderr(), t.describeDrainProgress)
			err = t.SendCommand(ctx, t.name, "drain", struct{}{})
			done()
			undo := "saru undrain"
			if t.name != "" {
				undo += " " + t.name
			}
			if err != nil && cmd.Context().Err() != nil {
				return fmt.Errorf("interrupted; the drain goes on until '%s'", undo)
			} else if err != nil {
				return err
			}
			return printResult(cmd, fmt.Sprintf("%v is drained until '%s' or a restart", t, undo))
		},
	}
}

func (t targetDirector) describeDrainProgress(ctx context.Context) string {
	st, err := t.Status(ctx, t.name)
	if err != nil {
		return "waiting for an answer"
	}
	return "draining " + st.Node + ": " + st.DrainProgress()
}

func undrainCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "undrain [DIRECTOR]", Short: "End a drain and take a share again", Args: acceptAtMostOneDirector,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := sendCommandToDirector(cmd, f, args, struct{}{})
			if err != nil {
				return err
			}
			return printResult(cmd, fmt.Sprintf("%v may take a share again%s", t, t.remarkIfFrozen(cmd.Context())))
		},
	}
}

// freezeCommand returns the command 'saru freeze' or 'saru unfreeze', whichever use names.
// result is the line that it prints after a success.
func freezeCommand(f *cli.Flags, use, short, result string) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := sendCommandToDirector(cmd, f, nil, struct{}{}); err != nil {
				return err
			}
			return printResult(cmd, result)
		},
	}
}

func weightCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "weight [DIRECTOR] N", Short: "Set a director's weight, until a restart or a reload that changes cluster.weight",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) > 2 {
				return config.Invalidf("'%s' takes the new weight, 1 to %d, after an optional director", cmd.CommandPath(), partition.MaxWeight)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			last := len(args) - 1
			n, err := strconv.Atoi(args[last])
			if err != nil || n < 1 || n > partition.MaxWeight {
				return config.Invalidf("weight %q: use 1 to %d as the last argument; 'saru drain' gives the share away", args[last], partition.MaxWeight)
			}
			t, err := sendCommandToDirector(cmd, f, args[:last], api.SetWeightRequest{Weight: n})
			if err != nil {
				return err
			}
			return printResult(cmd, fmt.Sprintf("%v has weight %d%s", t, n, t.remarkIfFrozen(cmd.Context())))
		},
	}
}

// sendCommandToDirector sends the command with cmd's name to the director that args name, or
// to the local one.
func sendCommandToDirector(cmd *cobra.Command, f *cli.Flags, args []string, body any) (targetDirector, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), cli.RequestTimeout)
	defer cancel()
	t, err := resolveTargetDirector(ctx, f, args)
	if err != nil {
		return t, err
	}
	return t, t.SendCommand(ctx, t.name, cmd.Name(), body)
}

// remarkIfFrozen returns a note that no bucket will move, to be appended to a command's
// result, if 'saru freeze' is in force. Otherwise it returns "".
func (t targetDirector) remarkIfFrozen(ctx context.Context) string {
	if st, err := t.Status(ctx, ""); err == nil && st.PlannedMovesFrozen {
		return "; no bucket moves until 'saru unfreeze'"
	}
	return ""
}

func printResult(cmd *cobra.Command, result string) error {
	_, err := fmt.Fprintln(cmd.OutOrStdout(), printable.Text(result))
	return err
}
