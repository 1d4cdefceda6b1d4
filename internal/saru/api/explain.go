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
	Owner   string          `json:"owner"`   // by the assignment, or ""
	Epoch   uint64          `json:"epoch"`   // of the assignment, as in Status
	Open    []string        `json:"open_by"` // directors that accept new flows
	Rest    []string        `json:"rest_by"` // directors that accept established flows
	Tcpdump string          `json:"tcpdump"` // the command that shows the flow on a director
	Here    HereExplanation `json:"here"`
}

// HereExplanation describes how the local director treats the flow.
type HereExplanation struct {
	Node  string `json:"node"`
	Open  bool   `json:"open"`  // it takes packets that open the flow
	Rest  bool   `json:"rest"`  // and the others of TCP and SCTP
	Lease bool   `json:"lease"` // its lease lives; without it nothing is taken

	Packets BucketPackets `json:"bucket_packets"` // of all flows of the bucket, here
}

// ExplainQuery returns the resource that the control socket explains a flow
// at.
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
`, e.Flow, e.Service, e.Sense, e.Method, e.Bucket, orNone(e.Owner), e.Epoch>>32, e.Epoch&0xffffffff,
		orNobody(e.Open), orNobody(e.Rest), e.Rule, e.Why, e.Here.Node, here,
		e.Here.Packets.OpenAdmitted, e.Here.Packets.RestAdmitted, e.Here.Packets.OpenRefused, e.Here.Packets.RestRefused, e.Tcpdump)
	return err
}
