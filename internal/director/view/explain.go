package view

import (
	"fmt"
	"io"
	"net/url"

	"saru/partition"
)

// An Explanation is what 'saru explain' prints: who takes a flow, and why. All
// but Here is the same on every director that has the same assignment.
type Explanation struct {
	partition.Explanation
	Owner   string          `json:"owner"`   // whom the assignment gives the bucket, or ""
	Epoch   uint64          `json:"epoch"`   // of the assignment, as in Status
	Open    []string        `json:"open_by"` // who takes what opens a flow
	Rest    []string        `json:"rest_by"` // who serves established flows
	Tcpdump string          `json:"tcpdump"` // the command that shows the flow on a director
	Here    HereExplanation `json:"here"`
}

// HereExplanation is what the director that was asked does with the flow.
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

// Print writes the explanation for people.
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
