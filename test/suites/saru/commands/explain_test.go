package commands

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/sarulab"
)

// Every director names the same director for a flow, and that director really answers the
// flow.
func TestExplainNamesDirectorThatAnswers(t *testing.T) {
	l := sarulab.NewFlooded(t, 2)
	// Probes would disturb the buckets' packet counts.
	l.EditConfig("[share]", "[share]\nprobe = \"off\"")
	l.Start()
	servers := l.StartNameServers("tcp4", "10.9.0.100:80")
	defer servers.Close()
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	for port := 30000; port < 30012; port++ {
		from := fmt.Sprintf("10.9.0.1:%d", port)
		var explanations []*api.FlowExplanation
		for _, n := range l.Nodes {
			e, err := n.Explain("tcp", from, "10.9.0.100:80")
			l.Must(err)
			if e.LocalDirector.Node != n.Name || !e.LocalDirector.HasValidLease || e.LocalDirector.AdmitsNewFlows != (e.Owner == n.Name) {
				t.Errorf("%s says of itself %+v, owner %s", n.Name, e.LocalDirector, e.Owner)
			}
			// The giver of the bucket may still linger.
			e.LocalDirector, e.EstablishedFlowAcceptors = api.LocalFlowExplanation{}, nil
			explanations = append(explanations, e)
		}
		if !reflect.DeepEqual(explanations[0], explanations[1]) {
			t.Errorf("told\n%+v\nand\n%+v", explanations[0], explanations[1])
		}
		var by string
		l.Must(sarulab.InNamespace(client, func() (err error) {
			by, err = sarulab.FetchName("tcp4", from, "10.9.0.100:80")
			return err
		}))
		if e := explanations[0]; by != e.Owner || len(e.NewFlowAcceptors) != 1 || e.NewFlowAcceptors[0] != by {
			t.Errorf("%s took %s, explained as %+v", by, from, e)
		}
	}
	out, err := l.Nodes[0].Saru("explain", "icmp", "10.9.0.1", "10.9.0.100")
	if err != nil || !strings.Contains(out, "tcpdump -eni eth0 'icmp and (") || !strings.Contains(out, "no ports") {
		t.Errorf("%v:\n%s", err, out)
	}
	t.Log("\n" + out)
	// Both directors have counted the clients' packets by bucket.
	sums := map[string]uint64{}
	for _, n := range l.Nodes {
		out, err := n.Saru("buckets", "--json")
		l.Must(err)
		var b api.BucketTable
		l.Must(json.Unmarshal([]byte(out), &b))
		for _, s := range b.Buckets {
			if s.Packets.NewFlowAdmitted > 0 && !s.AdmitsNewFlows || s.AdmitsNewFlows != (s.Owner == n.Name) {
				t.Errorf("%s: %+v", n.Name, s)
			}
			sums["admitted"] += s.Packets.NewFlowAdmitted
			sums["refused"] += s.Packets.NewFlowRefused
		}
	}
	if sums["admitted"] != 12 || sums["refused"] != 12 {
		t.Errorf("of 12 connections %v packets that open one", sums)
	}
	// The master does not hear itself.
	served := 0
	for _, n := range l.Nodes {
		out, err := n.Saru("check", "--verbose")
		l.Must(err)
		switch {
		case strings.Contains(out, "10.9.0.100: served with the shared MAC already"):
			served++
		case !strings.Contains(out, "10.9.0.100: no other host on eth0 answers for it"):
			t.Errorf("check of %s:\n%s", n.Name, out)
		}
	}
	if served != 1 {
		t.Errorf("%d directors find the address served", served)
	}
	for _, bad := range [][]string{{"tcp", "10.9.0.1", "10.9.0.100:80"}, {"tcp"}, {"tcp", "10.9.0.1:1", "10.9.0.99:80"}} {
		if out, err := l.Nodes[0].Saru(append([]string{"explain"}, bad...)...); err == nil || strings.Count(out, "\n") != 1 {
			t.Errorf("%v: %v: %s", bad, err, out)
		}
	}
}
