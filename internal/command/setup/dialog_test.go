package setup

import (
	"bufio"
	"reflect"
	"strings"
	"testing"
)

func TestWrongAnswerIsAskedAgainAndTheOthersAreKept(t *testing.T) {
	const address, servers, peers = "10.9.0.100:80\n", "10.9.0.21\n", "10.9.0.3\n"
	want, _, err := GenerateFiles(t.Context(), newMachine(nil), Request{}, dialogWithAnswers(address+servers+peers), "/")
	must(t, err)
	for answers, message := range map[string]string{
		"10.9.0.1000:80\n" + address + servers + peers:             "not an IP address",
		"\n" + address + servers + peers:                           "name the virtual IP",
		"10.9.0.100\n" + servers + address + peers:                 "needs the service's port",
		address + "10.9.0.2.1\n" + servers + peers:                 "10.9.0.2.1",
		address + servers + "wnedy\n10.9.0.300\n\n" + peers:        "10.9.0.300",
		"10.8.0.100:80\n" + servers + peers + "wlan\n\n" + address: `no interface "wlan"`,
		address + servers + "10.9.0.100\n" + "\n" + peers:          "both as a virtual IP",
	} {
		var out strings.Builder
		got, _, err := GenerateFiles(t.Context(), newMachine(nil), Request{}, &Dialog{In: bufio.NewReader(strings.NewReader(answers)), Out: &out}, "/")
		if err != nil || !reflect.DeepEqual(got, want) || !strings.Contains(out.String(), message) {
			t.Errorf("answers %q: %v\n%s\n%s", answers, err, &out, got[saruFileName])
		}
	}
}

// No answer can correct a flag.
func TestWrongFlagEndsTheDialog(t *testing.T) {
	_, _, err := GenerateFiles(t.Context(), newMachine(nil), Request{Peers: ListFlag{"wnedy"}}, dialogWithAnswers(strings.Repeat("10.9.0.100:80\n10.9.0.21\n", 3)), "/")
	if err == nil || !strings.Contains(err.Error(), "wnedy") {
		t.Error(err)
	}
}
