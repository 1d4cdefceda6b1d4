package api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"text/tabwriter"

	"saru/partition"
)

// BucketTable is the output of 'saru buckets': each bucket's owner, and how many of its
// packets this director has seen since the start.
type BucketTable struct {
	Node    string         `json:"node"`
	Buckets []BucketStatus `json:"buckets"`
	// ShareID is missing up to release 0.5.0.
	ShareID int `json:"share,omitempty"`
	// Client.Buckets fills in the tables of the further shares.
	OtherShares []BucketTable `json:"other_shares,omitempty"`
}

// Buckets returns the local director's tables. It leaves out the shares that have none, such as
// routed ones, and fails only if no share has one.
func (c Client) Buckets(ctx context.Context) (*BucketTable, error) {
	st, err := c.Status(ctx, "")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var tables []BucketTable
	var firstErr error
	for _, s := range st.allShares() {
		var table BucketTable
		if err := c.LocalDaemon.Get(ctx, fmt.Sprint("/buckets?share=", s.Share.ID), &table); err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		if table.ShareID == 0 {
			// An older daemon gives its first share's table, whichever is asked for.
			return &table, nil
		}
		tables = append(tables, table)
	}
	if len(tables) == 0 {
		return nil, firstErr
	}
	tables[0].OtherShares = tables[1:]
	return &tables[0], nil
}

// BucketStatus describes one bucket. Packets are counted when their bucket is looked up, so an
// expired lease may still have dropped a packet that counts as admitted.
type BucketStatus struct {
	Bucket int `json:"bucket"`
	// Owner is the director that the assignment names, or "".
	Owner string `json:"owner"`
	// AdmitsNewFlows is true if this director admits the bucket's new flows.
	AdmitsNewFlows bool `json:"open"`
	// AdmitsEstablishedFlows is true if this director admits the bucket's established TCP and
	// SCTP flows.
	AdmitsEstablishedFlows bool          `json:"rest"`
	Packets                BucketPackets `json:"packets"`
}

// BucketPackets counts the packets of one bucket that the filter admitted or refused,
// separately for packets that begin a flow and for later ones.
type BucketPackets struct {
	NewFlowAdmitted         uint64 `json:"open_admitted"`
	NewFlowRefused          uint64 `json:"open_refused"`
	EstablishedFlowAdmitted uint64 `json:"rest_admitted"`
	EstablishedFlowRefused  uint64 `json:"rest_refused"`
}

// Print writes for each share a table of the buckets that have received packets.
func (b *BucketTable) Print(w io.Writer) error {
	if len(b.OtherShares) > 0 {
		fmt.Fprintln(w, "SHARE", b.ShareID)
	}
	err := b.printShare(w)
	for _, other := range b.OtherShares {
		fmt.Fprintln(w, "\nSHARE", other.ShareID)
		err = cmp.Or(err, other.printShare(w))
	}
	return err
}

func (b *BucketTable) printShare(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "BUCKET\tOWNER\tHERE\tNEW ADMITTED\tNEW REFUSED\tOTHER ADMITTED\tOTHER REFUSED")
	var quiet partition.Set
	for _, s := range b.Buckets {
		if s.Packets == (BucketPackets{}) {
			quiet.Add(s.Bucket)
			continue
		}
		here := "-"
		switch {
		case s.AdmitsNewFlows:
			here = "open"
		case s.AdmitsEstablishedFlows:
			here = "rest"
		}
		fmt.Fprintf(tw, "%d\t%s\t%s\t%d\t%d\t%d\t%d\n", s.Bucket, orDash(s.Owner), here,
			s.Packets.NewFlowAdmitted, s.Packets.NewFlowRefused, s.Packets.EstablishedFlowAdmitted, s.Packets.EstablishedFlowRefused)
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	if !quiet.Empty() {
		fmt.Fprintf(w, "%s has received no packets for buckets %v\n", b.Node, quiet)
	}
	return nil
}
