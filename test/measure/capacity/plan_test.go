package capacity

import (
	"fmt"
	"strings"
	"testing"
)

func TestListsSelectCells(t *testing.T) {
	clusters, errClusters := ParseClusters("kernel, routed:8 bpf:2,bpf:2,")
	kinds, errKinds := ParseKinds("long")
	rates, errRates := ParseRates("300,max")
	if errClusters != nil || errKinds != nil || errRates != nil {
		t.Fatal(errClusters, errKinds, errRates)
	}
	got := fmt.Sprint(clusters, clusters[1].plain(), clusters[0].Loads(kinds, rates), clusters[2].Loads([]Kind{Short}, nil))
	if want := "[kernel routed:8 bpf:2] plain-ipip [{long 300} {long 0}] [{short 100} {short 2000} {short 0}]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestWrongListNamesTheChoices(t *testing.T) {
	for _, word := range []string{"bpf", "bpf:0", "routed:9", "plain:2", "-5", "fast", ","} {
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
