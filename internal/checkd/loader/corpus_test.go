package loader

import (
	"crypto/sha256"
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
func eachInCorpus(t *testing.T, pattern string, refused map[string][]string, accepted func(t *testing.T, path, number string, r *LoadedConfig)) {
	paths, _ := filepath.Glob(filepath.Join(*corpus, pattern))
	if len(paths) == 0 {
		t.Skipf("no files in %s; see -corpus", *corpus)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			number := filepath.Base(path)[:2]
			if refused[number] == nil {
				r := mustLoad(t, read(t, path))
				roundTripTOML(t, r)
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

func countServicesAndServers(r *LoadedConfig) string {
	servers := 0
	for _, s := range r.Services {
		servers += len(s.Servers)
	}
	return fmt.Sprintf("%d/%d", len(r.Services), servers)
}

func TestCorpusGivesTheSameTablesAsLdirectord(t *testing.T) {
	// ldirectord refuses these files too.
	refused := map[string][]string{
		"02": {"service=pingpong_master", "f:3258: service TCP 192.168.202.50:30402 is already defined at f:2555"},
		"03": {"f:23: service=pingpong_master"},
		"06": {"f:7: this line is not a directive", "service=ssh"},
	}
	twins := map[string]string{"19": "20-shipped-sample-no-sip", "21": "10-callback-two-logfiles"}
	eachInCorpus(t, "ldirectord/*.cf", refused, func(t *testing.T, path, number string, r *LoadedConfig) {
		// ldirectord refuses or misreads the spelling of these. It made the table from a
		// corrected copy.
		switch number {
		case "08", "13", "14", "15":
			path = filepath.Join("testdata", "corrected", number)
		case "19", "21":
			path = filepath.Join(filepath.Dir(path), twins[number])
		}
		theirs := read(t, strings.TrimSuffix(path, ".cf")+".table")
		if number == "19" || number == "20" {
			// ldirectord deletes this healthy server together with the fallback of the same address.
			const service = "TCP  192.168.6.240:143 wlc\n"
			theirs = strings.Replace(theirs, service, service+"  -> 127.0.0.1:143                Masq    1\n", 1)
		}
		up, down := table(r, health.Up), table(r, health.Down)
		for i, s := range r.Services {
			// Under NAT weight 0 stands for a deleted server.
			down[i].Rows = slices.DeleteFunc(down[i].Rows, func(row health.Row) bool {
				return row.Weight == 0 && row.Forward == health.NAT && !s.Servers[0].Quiesce
			})
		}
		if number == "01" {
			// Here ldirectord's table depends on its history. It lists a server that never passed
			// in just one of the server's services (ld_start). After all servers passed and then
			// failed, it has 12 more rows of weight 0 than in the corpus, and this digest.
			const want = "da4edb29a9c05142b3c08ff1af27ba6e9a99af87ef5113ef5969fd0b369ca1c2"
			if got := tables(up, down); fmt.Sprintf("%x", sha256.Sum256([]byte(got))) != want {
				t.Errorf("not ldirectord's tables:\n%s", got)
			}
			return
		}
		got, want := strings.Split(tables(up, down), "\n"), strings.Split(theirs, "\n")
		for i := range max(len(got), len(want)) {
			if i == len(got) || i == len(want) || got[i] != want[i] {
				t.Fatalf("line %d is %q, want %q", i+1, got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
			}
		}
	})
}

func TestKeepalivedCorpusLoadsOrIsRefusedAsExpected(t *testing.T) {
	refused := map[string][]string{
		"07": {"FNAT", "laddr_group_name", "syn_proxy"},
		"22": {"<ip>"},
	}
	sizes := map[string]string{
		"01": "1/3", "02": "1/1", "03": "1/1", "04": "1/3", "06": "1/2", "08": "1/1", "09": "1/1", "11": "1/2", "12": "13/26",
		"13": "1/1", "14": "1/10", "15": "1/1", "17": "1/1", "18": "0/0", "19": "1/1", "20": "1/1", "21": "1/2",
		"23": "1/1",
	}
	eachInCorpus(t, "keepalived/*.conf", refused, func(t *testing.T, _, number string, r *LoadedConfig) {
		if countServicesAndServers(r) != sizes[number] {
			t.Errorf("%s services/servers, want %s", countServicesAndServers(r), sizes[number])
		}
	})
}
