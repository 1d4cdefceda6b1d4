package daemons

import (
	"strings"
	"testing"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/saru/fault"
)

func TestUnverifiedServerIsAFaultWithCauseAndRemedy(t *testing.T) {
	all := findCheckdFaults(&checkdapi.Summary{UnverifiedServers: checkdapi.Sample{Names: []string{"10.9.0.21"}, Count: 1}, UnverifiedCause: "unknown authority"})
	if len(all) != 1 || all[0].Source != fault.SourceUnverifiedServers || all[0].FailsClients ||
		!strings.Contains(all[0].Message, "unknown authority") || !strings.Contains(all[0].Remedy, "ca_file") {
		t.Errorf("%+v", all)
	}
}
