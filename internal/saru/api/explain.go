package api

import (
	"fmt"
	"io"
	"net/url"

	"saru/partition"
)

// A FlowExplanation is the output of 'saru explain': which director accepts a flow, and why.
// Directors with the same assignment give the same answer, except for LocalDirector.
type FlowExplanation struct {
	partition.Explanation
	// Owner is the director that the assignment names for the flow's bucket, or "".
	Owner string `json:"owner"`
	// Epoch is the assignment's epoch, encoded as in Status.
	Epoch uint64 `json:"epoch"`
	// NewFlowAcceptors names the directors that admit the bucket's new flows.
	NewFlowAcceptors []string `json:"open_by"`
	// EstablishedFlowAcceptors names the directors that admit the bucket's established flows.
	EstablishedFlowAcceptors []string `json:"rest_by"`
	// IsSpread is set in mode spread. Owner then answers for the virtual IP, and there is no bucket.
	IsSpread bool `json:"spread,omitempty"`
	// TcpdumpCommand is a command that shows the flow on a director.
	TcpdumpCommand string               `json:"tcpdump"`
	LocalDirector  LocalFlowExplanation `json:"here"`
}

// A LocalFlowExplanation describes how the local director treats the flow.
type LocalFlowExplanation struct {
	Node string `json:"node"`
	// AdmitsNewFlows is true if the director admits the packets that begin the flow.
	AdmitsNewFlows bool `json:"open"`
	// AdmitsEstablishedFlows is true if the director admits the later packets of a TCP or SCTP
	// flow.
	AdmitsEstablishedFlows bool `json:"rest"`
	// HasValidLease is true while the director's lease is valid. Without a lease it admits nothing.
	HasValidLease bool `json:"lease"`

	// Route is set in mode routed, which has no buckets and no lease.
	Route *RouteStatus `json:"route,omitempty"`

	// BucketPackets counts the packets of all flows of the bucket on this director.
	BucketPackets BucketPackets `json:"bucket_packets"`
}

// ExplainRequestPath returns the path and query with which the control socket explains a flow.
func ExplainRequestPath(proto, client, vip string) string {
	return "/explain?" + url.Values{"proto": {proto}, "client": {client}, "vip": {vip}}.Encode()
}

// Print writes the explanation as text.
func (e *FlowExplanation) Print(w io.Writer) error {
	if e.LocalDirector.Route != nil {
		return e.printRouted(w)
	}
	if e.IsSpread {
		return e.printSpread(w)
	}
	here := "drops it"
	switch {
	case !e.LocalDirector.HasValidLease:
		here = "drops it: the lease has expired"
	case e.LocalDirector.AdmitsNewFlows:
		here = "accepts it"
	case e.LocalDirector.AdmitsEstablishedFlows:
		here = "accepts it only if it is established"
	}
	_, err := fmt.Fprintf(w, `flow      %s
service   %s
sense     %s by %s
bucket    %d
owner     %s, by epoch %d.%d
new       taken by %s
other     taken by %s
rule      %s
why       %s
here      %s %s; of the bucket it has admitted %d new and %d other packets, and refused %d and %d
show      %s
`, e.Flow, e.Service, e.Sense, e.Method, e.Bucket, orDash(e.Owner), e.Epoch>>32, e.Epoch&0xffffffff,
		joinDirectors(e.NewFlowAcceptors), joinDirectors(e.EstablishedFlowAcceptors), e.Rule, e.Why, e.LocalDirector.Node, here,
		e.LocalDirector.BucketPackets.NewFlowAdmitted, e.LocalDirector.BucketPackets.EstablishedFlowAdmitted, e.LocalDirector.BucketPackets.NewFlowRefused, e.LocalDirector.BucketPackets.EstablishedFlowRefused, e.TcpdumpCommand)
	return err
}
