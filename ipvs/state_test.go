package ipvs

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestSavedSysctlsLoadOnlyInSameBootAndNamespace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run", "tap.json")
	now, err := newSavedSettings()
	if err != nil {
		t.Fatal(err)
	}
	if _, found, err := loadSavedSettings(path, now); found || err != nil {
		t.Errorf("no file: %v, %v", found, err)
	}
	s := now
	s.Sysctls = []sysctlValue{{"sync_threshold", "3\t50"}}
	if err := s.store(path); err != nil {
		t.Fatal(err)
	}
	if got, found, err := loadSavedSettings(path, now); !found || err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("%+v, %v, %v", got, found, err)
	}
	elsewhere := now
	elsewhere.Netns = "net:[1]"
	if got, found, err := loadSavedSettings(path, elsewhere); found || err != nil || !reflect.DeepEqual(got, elsewhere) {
		t.Errorf("of another namespace: %+v, %v, %v", got, found, err)
	}
	for _, broken := range []string{"{", `{"Sysctls":[{"name":""}]}`, `{"Sysctls":[{"name":"../route/flush","was":"1"}]}`} {
		if err := os.WriteFile(path, []byte(broken), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, found, err := loadSavedSettings(path, now); found || err == nil {
			t.Errorf("broken file %s: %v, %v", broken, found, err)
		}
	}
}

// No content of the state file causes a write outside the sysctls of IPVS.
func FuzzSaved(f *testing.F) {
	f.Add([]byte(`{"boot":"b","netns":"net:[1]","Sysctls":[{"name":"sync_threshold","was":"3\t50"}]}`))
	f.Add([]byte(`{"Sysctls":[{"name":"../../net/ipv4/ip_forward"},{"name":"a/b"},{"name":".."},{"name":"/"}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := parseSavedSettings(b)
		if err != nil {
			return
		}
		for _, v := range s.Sysctls {
			const sysctlDir = "/proc/sys/net/ipv4/vs"
			if file := filepath.Join(sysctlDir, v.Name); file == sysctlDir || strings.Contains(strings.TrimPrefix(file, sysctlDir+"/"), "/") {
				t.Errorf("%q would be written to %s", v.Name, file)
			}
		}
	})
}

// A present value that is no number counts as too low, so that the bound is still written.
func TestNonNumericSysctlCountsAsBelowMinimum(t *testing.T) {
	for _, tt := range []struct {
		now  string
		want bool
	}{{"0", true}, {"131071", true}, {"131072", false}, {"18446744073709551615", false}, {"", true}, {"-1", true}} {
		if got := isBelow(tt.now, "131072"); got != tt.want {
			t.Errorf("%q below 131072: %v", tt.now, got)
		}
	}
}
