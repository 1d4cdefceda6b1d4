package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/lease/engine"
)

// moveCommand returns 'saru move'.
func moveCommand(f *cli.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "move [SHARE] DIRECTOR",
		Short: "In mode single: fail a virtual IP over to a chosen director",
		Long: `Move a share in mode single to a director, and wait until it has moved.

SHARE is one of the share's addresses, or its id. Leave it out if there is only
one share. The share stays pinned there, whatever share.prefer says, until that
director fails or drains, or until the next move. In mode routed it moves the
election of share.prefer, and with it a floating address. Run it on any
director.

A share that follows a database's primary is not pinned. The move declares that
the director's database has the newest data.`,
		Example: `  saru move d2
  saru move 10.9.0.100 d2`,
		Args: cli.ArgsAsInUse,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := newControlClient(f)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), engine.MoveTimeout+cli.RequestTimeout)
			defer cancel()
			m, err := resolveMoveArgs(ctx, c, args)
			if err != nil {
				return err
			}
			done := cli.ShowProgress(ctx, cmd.ErrOrStderr(), func(context.Context) string { return "waiting for " + m.ToDirector + " to take the share" })
			err = c.Post(ctx, "/move", m, nil)
			done()
			if err != nil {
				return control.MarkBadRequestAsInvalid(err)
			}
			return printResult(cmd, fmt.Sprintf("%s has share %d", m.ToDirector, m.ShareID))
		},
	}
}

// resolveMoveArgs turns the arguments of 'saru move' into a request. The share is an id or a
// virtual address. The director is a name, a host name or an address.
func resolveMoveArgs(ctx context.Context, c *control.Client, args []string) (m api.MoveRequest, err error) {
	var st api.Status
	if err := c.Get(ctx, "/status", &st); err != nil {
		return m, err
	}
	share, director := strings.TrimSpace(args[0]), args[len(args)-1]
	if len(args) == 1 {
		if len(st.Shares) > 1 {
			return m, config.Invalidf("there are %d shares; write 'saru move SHARE DIRECTOR', with a virtual IP or an id that 'saru status' lists", len(st.Shares))
		}
		share = strconv.Itoa(st.Share.ID)
	}
	if a, err := netip.ParseAddr(share); err == nil {
		share = a.String() // An IPv6 address has many spellings.
	}
	for _, s := range st.Shares {
		if id, _ := strconv.Atoi(share); id != s.Share.ID && !slices.Contains(s.Share.VIPs, share) {
			continue
		}
		m = api.MoveRequest{ShareID: s.Share.ID, ToDirector: director}
		// A share that lists no peers may still be waiting to start. Pass the name on
		// unchecked then, because the daemon's error explains more than "no such director".
		if len(s.Members) > 1 {
			m.ToDirector, err = api.ResolveMember(s.Members, director)
		}
		return m, err
	}
	return m, config.Invalidf("share %q: no such share; use an id or an address that 'saru status' lists", share)
}
