package api

import (
	"fmt"
	"io"
	"text/tabwriter"

	"saru/partition"
)

// Buckets is the output of 'saru buckets': each bucket's owner, and its packets here
// since the start.
type Buckets struct {
	Node    string         `json:"node"`
	Buckets []BucketStatus `json:"buckets"`
}

// BucketStatus describes one bucket. Packets are counted when their bucket is looked up, so an
// expired lease may still have dropped a packet that counts as admitted.
type BucketStatus struct {
	Bucket int `json:"bucket"`
	// Owner is the director that the assignment names, or "".
	Owner string `json:"owner"`
	// Open is true if this director admits the bucket's new flows.
	Open bool `json:"open"`
	// Rest is true if this director admits the bucket's established TCP and SCTP flows.
	Rest  bool          `json:"rest"`
	Count BucketPackets `json:"packets"`
}

// BucketPackets counts a bucket's packets.
type BucketPackets struct {
	OpenAdmitted uint64 `json:"open_admitted"`
	OpenRefused  uint64 `json:"open_refused"`
	RestAdmitted uint64 `json:"rest_admitted"`
	RestRefused  uint64 `json:"rest_refused"`
}

// Print writes a table of the buckets that have received packets.
func (b *Buckets) Print(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "BUCKET\tOWNER\tHERE\tNEW ADMITTED\tNEW REFUSED\tOTHER ADMITTED\tOTHER REFUSED")
	var quiet partition.Set
	for _, s := range b.Buckets {
		if s.Count == (BucketPackets{}) {
			quiet.Add(s.Bucket)
			continue
		}
		here := "-"
		switch {
		case s.Open:
			here = "open"
		case s.Rest:
			here = "rest"
		}
		fmt.Fprintf(tw, "%d\t%s\t%s\t%d\t%d\t%d\t%d\n", s.Bucket, orDash(s.Owner), here,
			s.Count.OpenAdmitted, s.Count.OpenRefused, s.Count.RestAdmitted, s.Count.RestRefused)
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	if !quiet.Empty() {
		fmt.Fprintf(w, "%s has received no packets for buckets %v\n", b.Node, quiet)
	}
	return nil
}
