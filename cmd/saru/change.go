package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/saru/api"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/routedmode/advertise"
	"saru/partition"
)

func drainCommand(f *cli.Flags) *cobra.Command {
	var maxWait time.Duration
	drain := &cobra.Command{
		Use: "drain [DIRECTOR]", Args: acceptAtMostOneDirector,
		Short: "Move a director's clients to the others, for maintenance",
		Long: `Move a director's clients to the other directors, and wait until they have
moved. IPVS connections go on if syncd runs. The drain lasts until
'saru undrain' or a restart of that director's saru.

With target "local" in modes forward and flood, the director keeps its TCP
connections until they end or timing.keep_connections is over. The command waits
for that too, and shows how many are left.

With target "local" in modes single, spread and routed, a drain ends the
connections to the director's own server, such as HAProxy or nginx.

In modes forward, spread and routed the command also waits until the routers
send no more clients to the director. It fails if they still do after 30 s.

DIRECTOR is a name or an address; the default is this director. If moves are
frozen or no other director is ready, the command fails, and the clients move
as soon as they can. For a real server use 'checkd drain'.`,
		Example: `  saru drain
  saru drain d2
  saru drain --wait 1m`,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := resolveTargetDirector(cmd.Context(), f, args)
			if err != nil {
				return pointToCheckd(err, "drain", args)
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), max(engine.DrainTimeout, advertise.MaxDrainTime)+cli.RequestTimeout)
			defer cancel()
			done := cli.ShowProgress(cmd.Context(), cmd.ErrOrStderr(), t.describeDrainProgress)
			err = t.SendCommand(ctx, t.name, "drain", struct{}{})
			var kept api.KeptConns
			if err == nil {
				if !cmd.Flags().Changed("wait") {
					maxWait = math.MaxInt64
				}
				kept, err = t.awaitKeptConns(cmd.Context(), cmd.ErrOrStderr(), maxWait)
			}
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
			result := fmt.Sprintf("%v is drained until '%s' or a restart", t, undo)
			if kept.Conns > 0 {
				result += "; " + kept.String()
			}
			return printResult(cmd, result)
		},
	}
	drain.Flags().DurationVar(&maxWait, "wait", 0, "wait at most this `time` for the connections that the director keeps")
	return drain
}

// These are the times between two queries of the kept connections, and between two lines about
// them where no terminal shows the progress.
const keptConnsPollInterval, keptConnsLineInterval = 500 * time.Millisecond, 10 * time.Second

// awaitKeptConns waits until a drained director keeps no local connections, or for maxWait. It
// returns those that remain.
func (t targetDirector) awaitKeptConns(ctx context.Context, progress io.Writer, maxWait time.Duration) (kept api.KeptConns, _ error) {
	start := time.Now()
	answeredAt := start
	printedAt := time.Time{}
	printedConns := 0
	for pause := time.Duration(0); task.Pause(ctx, pause); pause = keptConnsPollInterval {
		st, err := t.Status(ctx, t.name)
		if err != nil && time.Since(answeredAt) < cli.RequestTimeout {
			continue
		} else if err != nil {
			return kept, fmt.Errorf("the clients have moved, but %v does not say whether it still has connections: %w", t, err)
		}
		answeredAt = time.Now()
		wasKeeping := kept.Buckets > 0
		kept = st.Kept()
		if wasKeeping && kept.OpenBuckets > 0 {
			return kept, fmt.Errorf("%v serves clients again: the drain was cancelled, or no other director is left", t)
		}
		if kept.Buckets == 0 || time.Since(start) >= maxWait {
			return kept, nil
		}
		if !cli.IsTerminal(progress) && kept.Conns != printedConns && time.Since(printedAt) >= keptConnsLineInterval {
			fmt.Fprintf(progress, "draining %s: %v\n", printable.Text(st.Node), kept)
			printedAt, printedConns = time.Now(), kept.Conns
		}
	}
	return kept, ctx.Err()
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
		Use: "undrain [DIRECTOR]", Args: acceptAtMostOneDirector,
		Short: "End a drain, so that the director takes clients again",
		Long: `End a director's drain, so that it takes clients again.

DIRECTOR is a name or an address; the default is this director. For a real
server use 'checkd undrain'.`,
		Example: `  saru undrain
  saru undrain d2`,
		RunE: func(cmd *cobra.Command, args []string) error {
			t, err := sendCommandToDirector(cmd, f, args, struct{}{})
			if err != nil {
				return pointToCheckd(err, "undrain", args)
			}
			return printResult(cmd, fmt.Sprintf("%v may take a share again%s", t, t.remarkIfFrozen(cmd.Context())))
		},
	}
}

func freezeCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "freeze", Args: cli.NoArgs,
		Short: "Stop planned moves of clients",
		Long: `Stop all planned moves of clients, on all directors. Drains, new weights and
new directors wait until 'saru unfreeze'. Clients may stay on a degraded
director even if they get no answer. A director is still replaced if it stops,
is cut off, or fails a tracker with effect "close".

In mode routed a freeze needs share.prefer, and only keeps the elected director.
Routes still follow faults and drains.`,
		Example: `  saru freeze`,
		RunE:    sendCommandAndPrint(f, "planned moves are stopped on all directors until 'saru unfreeze'"),
	}
}

func unfreezeCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "unfreeze", Args: cli.NoArgs,
		Short: "Allow planned moves again",
		Long: `End 'saru freeze' on all directors. The moves that have been waiting begin at
once.`,
		Example: `  saru unfreeze`,
		RunE:    sendCommandAndPrint(f, "planned moves resume"),
	}
}

// sendCommandAndPrint returns the body of a command without arguments. result is the line that
// it prints after a success.
func sendCommandAndPrint(f *cli.Flags, result string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		if _, err := sendCommandToDirector(cmd, f, nil, struct{}{}); err != nil {
			return err
		}
		return printResult(cmd, result)
	}
}

func weightCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "weight [DIRECTOR] N", Args: cli.ArgsAsInUse,
		Short: "Give a director a larger or smaller part of the clients",
		Long: `Set a director's weight. The directors get clients in proportion to their
weights, and the usual weight is 100. The new weight lasts until a restart, or
a reload that changes cluster.weight.

DIRECTOR is a name or an address; the default is this director. To give it no
clients at all, use 'saru drain'.`,
		Example: `  saru weight d2 200
  saru weight 50`,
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

// remarkIfFrozen returns a note that no clients will move, to be appended to a command's
// result, if 'saru freeze' is in force. Otherwise it returns "".
func (t targetDirector) remarkIfFrozen(ctx context.Context) string {
	if st, err := t.Status(ctx, ""); err == nil && st.PlannedMovesFrozen {
		return "; no clients move until 'saru unfreeze'"
	}
	return ""
}

func printResult(cmd *cobra.Command, result string) error {
	_, err := fmt.Fprintln(cmd.OutOrStdout(), printable.Text(result))
	return err
}
