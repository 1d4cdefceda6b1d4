package prober

import (
	"fmt"
	"testing"

	"saru/test/lib/released"
)

// Directors sent these frames while a firewall blocked the gossip of one of them.
func TestReleasedReportFramesAreRead(t *testing.T) {
	var all []string
	for i, plain := range released.OpenDatagrams(t, released.Newest.Version+"/letters", reportFrameKeyPurpose) {
		box := reportExchange{shareID: 1, ownName: "d3", lastFrameByDirector: map[string]reportFrame{}}
		box.receive(0, plain, map[string]*bucketHistory{"d1": {}, "d2": {}})
		for _, frame := range box.lastFrameByDirector {
			all = append(all, released.FieldValues(fmt.Sprint(i+1), frame)...)
		}
	}
	released.CheckOffered(t, released.Newest.Version+"/contents", all)
}
