package api

import (
	"fmt"
	"io"
	"net/url"

	"saru/partition"
)

// An Explanation is the output of 'saru explain': which director accepts a flow, and
// why. Only Here differs between directors with the same assignment.
type Explanation struct {
	partition.Explanation
	// Owner is the director that the assignment names for the flow's bucket, or "".
	Owner string `json:"owner"`
	// Epoch is the assignment's epoch, encoded as in Status.
	Epoch uint64 `json:"epoch"`
	// Open names the directors that admit the bucket's new flows.
	Open []string `json:"open_by"`
	// Rest names the directors that admit the bucket's established flows.
	Rest []string `json:"rest_by"`
	// Tcpdump is a command that shows the flow on a director.
	Tcpdump string           `json:"tcpdump"`
	Here    LocalExplanation `json:"here"`
}

// A LocalExplanation describes how the local director treats the flow.
type LocalExplanation struct {
	Node string `json:"node"`
	// Open is true if the director admits the packets that begin the flow.
	Open bool `json:"open"`
	// Rest is true if the director admits the later packets of a TCP or SCTP flow.
	Rest bool `json:"rest"`
	// Lease is true while the director's lease is valid. Without a lease it admits nothing.
	Lease bool `json:"lease"`

	// Packets counts the packets of all flows of the bucket on this director.
	Packets BucketPackets `json:"bucket_packets"`
}

// ExplainQuery returns the path and query with which the control socket explains a flow.
func ExplainQuery(proto, client, vip string) string {
	return "/explain?" + url.Values{"proto": {proto}, "client": {client}, "vip": {vip}}.Encode()
}

// Print writes the explanation as text.
func (e *Explanation) Print(w io.Writer) error {
	here := "drops it"
	switch {
	case !e.Here.Lease:
		here = "drops it: the lease has expired"
	case e.Here.Open:
		here = "accepts it"
	case e.Here.Rest:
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
		joinDirectors(e.Open), joinDirectors(e.Rest), e.Rule, e.Why, e.Here.Node, here,
		e.Here.Packets.OpenAdmitted, e.Here.Packets.RestAdmitted, e.Here.Packets.OpenRefused, e.Here.Packets.RestRefused, e.Tcpdump)
	return err
}
