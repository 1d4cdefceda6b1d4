package setup

import (
	"regexp"
	"testing"
)

func TestConversionNamesAddressesThatHaveOnlyAShareOrOnlyAService(t *testing.T) {
	text := formatInstance("A", "10.9.0.110") + formatInstance("B", "10.9.0.111")
	for _, addr := range []string{"10.9.0.110", "10.9.0.120"} {
		text += "virtual_server " + addr + " 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.21 80 {\n}\n}\n"
	}
	file, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, text)
	if !regexp.MustCompile(`unmatched *= \["10.9.0.111", "10.9.0.120"\]`).MatchString(file) {
		t.Errorf("the converted installation would be degraded:\n%s", file)
	}
}
