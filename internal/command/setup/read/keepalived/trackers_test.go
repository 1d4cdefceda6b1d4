package keepalived_test

import (
	"strings"
	"testing"
	"time"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

func TestWeightedTrackerBesideAScriptForBackupGetsANote(t *testing.T) {
	for keyword, want := range map[string]bool{"notify": true, "notify_backup": true, "notify_master": false} {
		text := "vrrp_script s {\nscript \"pidof haproxy\"\nweight 2\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", keyword+" /opt/role", "track_script {\ns\n}")
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"/opt/role": "#!/bin/sh\nsystemctl stop haproxy"}), request.Request{}, text)
		if !strings.Contains(file, `"degrade"`) || strings.Contains(remarks, "owner_only = true") != want {
			t.Errorf("%s gives\n%s\n%s", keyword, file, remarks)
		}
	}
}

// The addresses must still follow the primary, so the tracker keeps a weight with one file too.
func TestCheckForThePrimaryDatabaseMayFailOnAStandby(t *testing.T) {
	text := "vrrp_script s {\nscript /opt/s\nweight 20\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "track_script {\ns\n}")
	for line, want := range map[string]bool{
		`[ "$(psql -Atc 'select pg_is_in_recovery()')" = f ]`: true,
		"redis-cli info | grep -q role:master":                true,
		"curl -f http://localhost:8008/primary":               true,
		"mysql -Ne 'select @@read_only' | grep 0":             true,
		"curl -f http://localhost:8008/health":                false,
		"pg_isready # not pg_is_in_recovery":                  false,
	} {
		disk := setuptest.FakeDisk{"d1": text, "/opt/s": "#!/bin/sh\n" + line}
		for _, sources := range [][]string{{"d1"}, {"d1", "10.9.0.3=d1"}} {
			r := setuptest.RequestFrom(t, sources...)
			r.Peers = []string{"10.9.0.3"}
			files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/etc/saru")
			must(t, err)
			_, trackers := setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
			if trackers[0].IsOwnerOnly != want || want && trackers[0].Effect != "" || strings.Contains(strings.Join(remarks, "\n"), "primary") != want {
				t.Errorf("%s from %s gives\n%s\n%s", line, sources, files[configdir.SaruFile], remarks)
			}
		}
	}
}

func TestCheckForThePrimaryWithoutAWeightGetsANoteOnTheKey(t *testing.T) {
	text := "vrrp_script s {\nscript /opt/s\n}\n" + setuptest.FormatInstance("A", "10.9.0.100", "track_script {\ns\n}")
	for path, want := range map[string]bool{"primary": true, "health": false} {
		_, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"/opt/s": "#!/bin/sh\ncurl -f http://localhost:8008/" + path}), request.Request{}, text)
		if strings.Contains(remarks, "primary = true") != want {
			t.Errorf("a check of /%s gives\n%s", path, remarks)
		}
	}
}

func TestOnlyAWeightedScriptThatStopsKeepalivedGetsMoreTime(t *testing.T) {
	for lines, want := range map[string]time.Duration{
		"script /etc/keepalived/stops.sh\nweight 2":             30 * time.Second,
		"script \"/bin/probe pkill keepalived\"\nweight -2":     30 * time.Second,
		"script /etc/keepalived/stops.sh\nweight 2\ntimeout 60": time.Minute,
		"script /etc/keepalived/stops.sh\ntimeout 3":            3 * time.Second,
		"script /bin/probe\nweight 2\ntimeout 3":                3 * time.Second,
	} {
		text := "vrrp_script a {\n" + lines + "\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", "track_script {\na\n}")
		file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.SampleScripts()), request.Request{}, text)
		if _, trackers := setuptest.ParseSaruTOML(t, file); trackers[0].Timeout.Std() != want {
			t.Errorf("want a timeout of %v in\n%s", want, file)
		}
	}
}

// With primary = true on the check that passes on both hosts, nobody would have the readers' address.
func TestOnlyTheWritersModeOfAScriptIsTakenForACheckOfThePrimary(t *testing.T) {
	disk := setuptest.FakeDisk{"/opt/role": "#!/bin/sh\ncase $1:$(mysql -Ne 'select @@global.read_only') in writer:0 | either:[01]) exit 0 ;; esac\nexit 1"}
	const scripts = "vrrp_script writer {\nscript '/opt/role writer'\n}\nvrrp_script either {\nscript '/bin/sh /opt/role either'\n}\n"
	writer := setuptest.FormatInstance("A", "10.9.0.110", "track_script {\nwriter\n}")
	reader := setuptest.FormatInstance("B", "10.9.0.111", "track_script {\neither\n}")
	for instances, wantAdvice := range map[string]int{writer + reader: 1, reader: 0} {
		_, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(disk), request.Request{}, scripts+instances)
		hasRightAdvice := strings.Count(remarks, "primary = true") == wantAdvice && strings.Count(remarks, "writer seems to pass only") == wantAdvice
		if !hasRightAdvice || !strings.Contains(remarks, "either asks for the database's role") {
			t.Error(remarks)
		}
	}
}
