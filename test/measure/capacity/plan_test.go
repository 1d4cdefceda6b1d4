package capacity

import (
	"fmt"
	"strings"
	"testing"
)

func TestListsSelectCells(t *testing.T) {
	clusters, errClusters := ParseClusters("kernel, routed+window+xdp:8 bpf+tc:2,bpf:2,bpf:2,")
	kinds, errKinds := ParseKinds("long")
	rates, errRates := ParseRates("300,max")
	if errClusters != nil || errKinds != nil || errRates != nil {
		t.Fatal(errClusters, errKinds, errRates)
	}
	got := fmt.Sprint(clusters, clusters[1].plain(), kinds, rates)
	if want := "[kernel routed+xdp+window:8 bpf+tc:2 bpf:2] plain-ipip [long] [300 0]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestWrongListNamesTheChoices(t *testing.T) {
	for _, word := range []string{
		"bpf", "bpf:0", "routed:9", "plain:2", "-5", "fast", ",", "plain+tc", "nftables+tc:2", "bpf+window:2", "routed+tc+xdp:1", "routed+:1",
	} {
		_, errClusters := ParseClusters(word)
		_, errKinds := ParseKinds(word)
		_, errRates := ParseRates(word)
		for _, err := range []error{errClusters, errKinds, errRates} {
			if err == nil || !strings.Contains(err.Error(), ": give ") {
				t.Errorf("%q: %v", word, err)
			}
		}
	}
}

func TestRateLeavesRoomForTheIdleDirectors(t *testing.T) {
	if rate := fitRate(50, targetBusy-0.5); rate < 9999 || rate > 10_000 {
		t.Errorf("half a processor carries %d connections of 50 us", rate)
	}
	if rate := fitRate(50, 1); rate != minRate {
		t.Errorf("a full processor carries %d", rate)
	}
}
