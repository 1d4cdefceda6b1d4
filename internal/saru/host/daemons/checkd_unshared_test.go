package daemons

import (
	"testing"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/saru/fault"
)

// The verdict takes a fault of SourceServices as the reason why a director waits for IPVS, and
// then leaves the waiting out.
func TestServiceOutsideTheSharesDoesNotExplainWaitingForIPVS(t *testing.T) {
	all := findCheckdFaults(&checkdapi.Summary{DownUnsharedServices: checkdapi.Sample{Names: []string{"tcp 10.9.0.110:80"}, Count: 1}})
	if len(all) != 1 || all[0].Source == fault.SourceServices {
		t.Errorf("%+v", all)
	}
}
