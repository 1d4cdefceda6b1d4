package loader

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"saru/health"
)

// The corpus has other people's configurations, and the tables that ldirectord 4.12.0
// makes of them. Their licences keep them out of this repository.
var corpus = flag.String("corpus", "../../../../shared/configs", "directory of real configurations")

// eachInCorpus calls accepted for the files that load. refused has parts of the others'
// errors, by the number that begins the file's name.
func eachInCorpus(t *testing.T, pattern string, refused map[string][]string, accepted func(t *testing.T, path, number string, r *Result)) {
	paths, _ := filepath.Glob(filepath.Join(*corpus, pattern))
	if len(paths) == 0 {
		t.Skipf("no files in %s; see -corpus", *corpus)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			number := filepath.Base(path)[:2]
			if refused[number] == nil {
				r := mustLoad(t, read(t, path))
				imported(t, r)
				accepted(t, path, number, r)
			}
			for _, want := range refused[number] {
				if _, err := load("", read(t, path)); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			}
		})
	}
}

func size(r *Result) string {
	servers := 0
	for _, s := range r.Services {
		servers += len(s.Servers)
	}
	return fmt.Sprintf("%d/%d", len(r.Services), servers)
}

// forgotten has the quiescent servers of file 01 that ldirectord adds only once they
// pass. Its ld_start remembers one service for each server, and these are in several.
var forgotten = map[string][]string{
	"TCP  10.0.16.1:53":     {"10.0.240.8", "10.0.240.9"},
	"TCP  10.0.16.10:80":    {"10.0.96.112", "10.0.96.113", "10.0.96.114", "10.0.96.115"},
	"TCP  10.0.16.17:80":    {"10.0.240.29", "10.0.80.4"},
	"TCP  10.0.16.112:80":   {"10.0.240.29", "10.0.80.4"},
	"TCP  10.0.16.53:3306":  {"10.0.112.50"},
	"TCP  10.0.16.102:3306": {"10.0.112.51"},
}

func TestTablesEqualLdirectords(t *testing.T) {
	refused := map[string][]string{ // by ldirectord too
		"02": {"service=pingpong_master", "f:3258: service TCP 192.168.202.50:30402 is already defined at f:2555"},
		"03": {"f:23: service=pingpong_master"},
		"06": {"f:7: this line is not a directive", "service=ssh"},
	}
	// ldirectord refuses or misreads these. Some have a twin that it reads as meant.
	sizes := map[string]string{"08": "2/4", "13": "1/2", "14": "1/2", "15": "1/2"}
	twins := map[string]string{"19": "20-shipped-sample-no-sip", "21": "10-callback-two-logfiles"}

	eachInCorpus(t, "ldirectord/*.cf", refused, func(t *testing.T, path, number string, r *Result) {
		if want, ok := sizes[number]; ok {
			if size(r) != want {
				t.Errorf("%s services/servers, want %s", size(r), want)
			}
			return
		}
		if twin, ok := twins[number]; ok {
			path = filepath.Join(filepath.Dir(path), twin)
		}
		up, down := table(r, health.Up), table(r, health.Down)
		for i, s := range r.Services {
			// ldirectord loses a healthy server that is also the fallback.
			up[i].Rows = slices.DeleteFunc(up[i].Rows, func(row health.Row) bool { return s.Fallback != nil && row.Addr == s.Fallback.Addr })
			// It lacks failed NAT servers and the forgotten ones, which here keep weight 0.
			down[i].Rows = slices.DeleteFunc(down[i].Rows, func(row health.Row) bool {
				return row.Weight == 0 && (row.Forward == health.NAT && !s.Servers[0].Quiesce ||
					slices.Contains(forgotten[s.ID.String()], row.Addr.Addr().String()))
			})
		}
		got, want := strings.Split(tables(up, down), "\n"), strings.Split(read(t, strings.TrimSuffix(path, ".cf")+".table"), "\n")
		for i := range max(len(got), len(want)) {
			if i == len(got) || i == len(want) || got[i] != want[i] {
				t.Fatalf("line %d is %q, want %q", i+1, got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
			}
		}
	})
}

func TestKeepalivedCorpus(t *testing.T) {
	refused := map[string][]string{
		"07": {"FNAT", "local_address_group", "syn_proxy"},
		"22": {"<NETMASK>", "<ip>", `HTTP_GET: unexpected "|"`},
		"23": {`virtual_server lacks its "{"`},
	}
	sizes := map[string]string{
		"01": "1/3", "02": "1/1", "03": "1/1", "04": "1/3", "06": "1/2", "08": "1/1", "09": "1/1", "11": "1/2", "12": "13/26",
		"13": "1/1", "14": "1/10", "15": "1/1", "17": "1/1", "18": "0/0", "19": "1/1", "20": "1/1", "21": "1/2",
	}
	eachInCorpus(t, "keepalived/*.conf", refused, func(t *testing.T, _, number string, r *Result) {
		if size(r) != sizes[number] {
			t.Errorf("%s services/servers, want %s", size(r), sizes[number])
		}
	})
}
