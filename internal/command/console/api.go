package console

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	checkd "saru/internal/checkd/api"
	"saru/internal/config"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
)

// These are the most events, connections and real servers that one response to the web page
// lists.
const maxEventsShown, maxConnectionsShown, maxServersShown = 200, 50, 200

// A clusterView is the answer to GET /api/cluster.
type clusterView struct {
	*api.ClusterStatus
	// Time is by the director's clock, like the other times. The browser's may differ.
	Time time.Time `json:"time"`
	// Verdict and Problems are the local director's, as 'saru status' shows them.
	Verdict  *verdict.Verdict  `json:"verdict"`
	Problems []api.ProblemText `json:"problems"`
	// NodesByShare lists the nodes of each share, by the share's id.
	NodesByShare map[int][]api.Node `json:"nodes"`
	// ActivityByNode is by a node's name, or by the address of one that was never heard.
	ActivityByNode map[string]api.Activity `json:"activity"`
	Traffic        trafficView             `json:"traffic"`
}

func (c *Console) getCluster(r *http.Request) (any, error) {
	client := c.Saru
	client.CountsConns = true
	cluster, err := client.ClusterStatus(r.Context())
	if err != nil {
		return nil, err
	}
	local := cluster.Directors[0].Status
	view := clusterView{cluster, time.Now(), local.ClusterVerdict(), []api.ProblemText{}, map[int][]api.Node{}, map[string]api.Activity{}, c.traffic.view(time.Now())}
	for _, p := range view.Verdict.ProblemsByCause(local.Node) {
		view.Problems = append(view.Problems, local.DescribeProblem(p))
	}
	for _, share := range local.Shares {
		view.NodesByShare[share.Share.ID] = local.ListNodes(&share)
	}
	for _, n := range view.NodesByShare[local.Share.ID] {
		view.ActivityByNode[cmp.Or(n.Name, n.Addr)] = local.FindActivity(&n, cluster.Directors, view.Time)
	}
	return view, nil
}

// getEvents returns the latest events of all directors. The events of a dead director are
// kept.
func (c *Console) getEvents(r *http.Request) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Ignore the list of directors that did not answer: the page shows them in its cluster
	// panel.
	_, err := c.history.Update(r.Context())
	all := slices.SortedStableFunc(slices.Values(c.history.Events), func(a, b api.Event) int { return a.Time.Compare(b.Time) })
	return all[max(0, len(all)-maxEventsShown):], err
}

// getChanges is like getEvents, but returns one line for each change of the cluster.
func (c *Console) getChanges(r *http.Request) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.history.Update(r.Context())
	all := c.history.Summarize()
	return all[max(0, len(all)-maxEventsShown):], err
}

func (c *Console) getSyncdStatus(r *http.Request) (any, error) {
	var st json.RawMessage
	return &st, c.Syncd.Get(r.Context(), "/status", &st)
}

func (c *Console) getConnections(r *http.Request) (any, error) {
	query := url.Values{"limit": {strconv.Itoa(maxConnectionsShown)}, "client": {r.FormValue("find")}}
	body, err := c.Syncd.Do(r.Context(), http.MethodGet, "/conns?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	all := []json.RawMessage{}
	for dec := json.NewDecoder(body); err == nil && len(all) < maxConnectionsShown && dec.More(); {
		var conn json.RawMessage
		err = dec.Decode(&conn)
		all = append(all, conn)
	}
	return all, err
}

func (c *Console) getServices(r *http.Request) (any, error) {
	var st struct {
		checkd.Status
		// Omitted is the number of rows that were left out.
		Omitted int `json:"omitted"`
	}
	err := c.Checkd.Get(r.Context(), "/status", &st.Status)
	st.Services, st.Omitted = selectServiceRows(st.Services, r.FormValue("find"), maxServersShown)
	return st, err
}

// selectServiceRows returns the services and servers that contain find, in at most room rows. The
// failures of all services get their rows before any healthy server. It modifies its argument.
func selectServiceRows(all []checkd.Service, find string, room int) (shown []checkd.Service, omitted int) {
	all = moveToFront(filterServices(all, find), func(s checkd.Service) bool { return countFailureRows(s) > 0 })
	spare := room
	for _, s := range all {
		spare = max(0, spare-countFailureRows(s))
	}
	for _, s := range all {
		wanted, urgent := max(1, len(s.Servers)), countFailureRows(s)
		healthy := min(spare, wanted-urgent)
		rows := min(room, urgent+healthy)
		if rows > 0 {
			s.Servers = moveToFront(s.Servers, isDown)[:min(rows, len(s.Servers))]
			shown = append(shown, s)
		}
		spare -= healthy
		room -= rows
		omitted += wanted - rows
	}
	return shown, omitted
}

// filterServices returns the services and servers that contain find. It modifies its argument.
func filterServices(all []checkd.Service, find string) (found []checkd.Service) {
	matches := func(text string) bool { return strings.Contains(strings.ToLower(text), strings.ToLower(find)) }
	for _, s := range all {
		if !matches(s.ID + " " + s.Name) {
			s.Servers = slices.DeleteFunc(s.Servers, func(r checkd.Server) bool { return !matches(r.Address.String() + " " + r.State) })
			if len(s.Servers) == 0 {
				continue
			}
		}
		found = append(found, s)
	}
	return found
}

// countFailureRows returns the number of rows that show what is down in s.
func countFailureRows(s checkd.Service) (rows int) {
	for _, r := range s.Servers {
		if isDown(r) {
			rows++
		}
	}
	if !s.Up {
		return max(1, rows)
	}
	return rows
}

func isDown(s checkd.Server) bool { return s.State == checkd.ServerDown }

// moveToFront returns the elements in their order, but with the urgent ones first.
func moveToFront[T any](all []T, urgent func(T) bool) []T {
	var front, back []T
	for _, v := range all {
		if urgent(v) {
			front = append(front, v)
		} else {
			back = append(back, v)
		}
	}
	return append(front, back...)
}

func (c *Console) postCommand(r *http.Request) (any, error) {
	var body struct {
		Command, Director string
		Share             int
	}
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return nil, config.Invalidf("cannot read the command: %v", err)
	}
	ctx := r.Context()
	switch body.Command {
	case "drain", "undrain":
		director, err := c.Saru.ResolveDirectorName(ctx, body.Director)
		if err != nil {
			return nil, err
		}
		return nil, c.Saru.SendCommand(ctx, director, body.Command, struct{}{})
	case "freeze", "unfreeze":
		return nil, c.Saru.SendCommand(ctx, "", body.Command, struct{}{})
	case "move":
		return nil, c.Saru.SendCommand(ctx, "", body.Command, api.MoveRequest{ShareID: body.Share, ToDirector: body.Director})
	}
	return nil, config.Invalidf("%q is not a command of the console", body.Command)
}
