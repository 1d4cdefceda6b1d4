package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
)

func forgetCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use: "forget DIRECTOR", Short: "Stop missing a director that was removed on purpose",
		Long: `Stop reporting a director that was removed on purpose as missing, on all
directors.

Give its name or its address. It counts again as soon as it is heard. Also
remove it from cluster.join, or the next restart of any director expects it
again.`,
		Example: "  saru forget d3",
		Args:    cli.ArgsAsInUse,
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), cli.RequestTimeout)
			defer cancel()
			t, err := resolveTargetDirector(ctx, f, nil)
			if err != nil {
				return err
			}
			st, err := t.Status(ctx, "")
			if err != nil {
				return err
			}
			node, err := findMissingNode(st, args[0])
			if err != nil {
				return err
			}
			if err := forgetOnAllDirectors(ctx, t.Client, st, node); err != nil {
				return err
			}
			return printResult(cmd, node.Label()+" is forgotten until it is heard again; remove it from cluster.join too")
		},
	}
}

// findMissingNode returns the missing node that an operator means.
func findMissingNode(st *api.Status, typed string) (verdict.MissingNode, error) {
	missing := st.ClusterVerdict().Missing
	var candidates []api.MemberStatus
	var labels []string
	for _, n := range missing {
		candidates, labels = append(candidates, api.MemberStatus{Name: n.Label(), Addr: n.Addr}), append(labels, n.Label())
	}
	label, err := api.ResolveMember(candidates, typed)
	for _, n := range missing {
		if err == nil && n.Label() == label {
			return n, nil
		}
	}
	if name, err := api.ResolveMember(st.Members, typed); err == nil {
		return verdict.MissingNode{}, config.Invalidf("%s is not missing; stop its saru first", name)
	}
	if len(missing) == 0 {
		return verdict.MissingNode{}, config.Invalidf("%q is not missing, and neither is any other director", typed)
	}
	return verdict.MissingNode{}, config.Invalidf("%q does not name one missing director; use one of %s", typed, strings.Join(labels, ", "))
}

// forgetOnAllDirectors tells every node that is heard, because each node's expectations count in
// the verdict of all. Earlier releases have no expectations, and would refuse the command.
func forgetOnAllDirectors(ctx context.Context, c api.Client, st *api.Status, node verdict.MissingNode) error {
	body := api.ForgetRequest{Name: node.Name, Addr: node.Addr}
	if err := c.SendCommand(ctx, "", "forget", body); err != nil {
		return err
	}
	var errs []error
	for _, m := range st.Members[1:] {
		if m.State != "left" && m.State != "unreachable" && !m.MakesNoReports {
			errs = append(errs, c.SendCommand(ctx, m.Name, "forget", body))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%s is forgotten here, but not on all directors: %s", node.Label(), strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return nil
}
