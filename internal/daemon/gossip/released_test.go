package gossip

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/hashicorp/memberlist"

	"saru/test/lib/released"
)

// A released member sent this metadata, with every field set. Its share is 1.
func TestReleasedMetadataIsUnderstood(t *testing.T) {
	text := []byte(released.Lines(t, released.Newest.Version+"/member")[0])
	g := newOfflineNode()
	g.ownMeta.ShareID = 1
	g.handleEvent(t.Context(), memberlist.NodeEvent{Event: memberlist.NodeJoin, Node: &memberlist.Node{Name: "d2", Addr: []byte{10, 9, 0, 3}, Port: 7946, Meta: text}})
	var sent metadata
	if err := json.Unmarshal(text, &sent); err != nil {
		t.Fatal(err)
	}
	released.CheckOffered(t, released.Newest.Version+"/contents", append(released.FieldValues("peer", g.Members()["d2"]), fmt.Sprint("share ", sent.ShareID)))
}
