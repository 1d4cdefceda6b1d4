package api

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/membership"
)

// queryTimeout bounds one query to one director.
const queryTimeout = 5 * time.Second

// A Client sends requests to any director of the cluster, through the local daemon's control
// socket. Its methods take the director's name, or "" for the local director.
type Client struct {
	LocalDaemon *control.Client
	// CountsConns asks for Status.OpenConns too, which costs a busy director some time.
	CountsConns bool
}

func routeToDirector(director, resource string) string {
	if director == "" {
		return resource
	}
	return "/directors/" + url.PathEscape(director) + resource
}

// explainMissingRoute replaces the HTTP error 404, which means that the running daemon is
// older than this command, with the advice to restart it.
func explainMissingRoute(err error) error {
	if control.IsUnknownRoute(err) {
		return errors.New("the saru that runs here is too old for this request; restart it to finish the upgrade")
	}
	return err
}

// Status returns a director's status.
func (c Client) Status(ctx context.Context, director string) (*Status, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	resource := "/status"
	if c.CountsConns {
		resource += "?connections=1"
	}
	var st Status
	if err := c.LocalDaemon.Get(ctx, routeToDirector(director, resource), &st); err != nil {
		return nil, explainMissingRoute(err)
	}
	return &st, nil
}

// SendCommand posts a command such as "drain" to a director, and waits until it is done.
func (c Client) SendCommand(ctx context.Context, director, command string, body any) error {
	return explainMissingRoute(c.LocalDaemon.Post(ctx, routeToDirector(director, "/"+command), body, nil))
}

// ResolveDirectorName returns the director that an operator means: by its name in any case,
// its host name without the domain, or its address.
func (c Client) ResolveDirectorName(ctx context.Context, typed string) (string, error) {
	st, err := c.Status(ctx, "")
	if err != nil {
		return "", err
	}
	name, err := ResolveMember(st.Members, typed)
	if name == st.Node {
		name = ""
	}
	return name, err
}

// ErrNotMember says that a name or an address belongs to no node.
var ErrNotMember = errors.New("not a member of this cluster")

// ResolveMember is like Client.ResolveDirectorName among the given members, but returns the local
// director's name instead of "".
func ResolveMember(members []MemberStatus, typed string) (string, error) {
	typed = strings.TrimSpace(typed)
	var all, meant []string
	for _, m := range members {
		if typed != "" && (membership.MatchesName(typed, m.Name) || typed == m.Addr) {
			meant = append(meant, m.Name)
		}
		all = append(all, m.Name)
	}
	slices.Sort(all)
	switch {
	case slices.Contains(meant, typed):
		return typed, nil
	case len(meant) == 1:
		return meant[0], nil
	case len(meant) > 1:
		return "", config.Invalidf("%q is ambiguous; use %s", typed, strings.Join(meant, " or "))
	}
	return "", config.Invalidf("%q is %w; use one of %s", typed, ErrNotMember, strings.Join(all, ", "))
}

// ClusterStatus returns every member's own status. It fails only if the local director does not
// answer.
func (c Client) ClusterStatus(ctx context.Context) (*ClusterStatus, error) {
	local, err := c.Status(ctx, "")
	if err != nil {
		return nil, err
	}
	names := peerNames(local)
	all := make([]DirectorReport, 1+len(names))
	all[0] = NewDirectorReport(local.Node, local, nil)
	var asking sync.WaitGroup
	for i, name := range names {
		asking.Go(func() {
			st, err := c.Status(ctx, name)
			all[1+i] = NewDirectorReport(name, st, err)
		})
	}
	asking.Wait()
	return &ClusterStatus{Name: local.Cluster, Directors: all}, nil
}

// peerNames returns the names of the other members, except those that have left.
func peerNames(st *Status) (names []string) {
	for _, m := range st.Members {
		if m.Name != st.Node && m.State != "left" {
			names = append(names, m.Name)
		}
	}
	return names
}
