package guides

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/machinelab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

var recapPattern = regexp.MustCompile(`(?m)^(d\d) +: ok=\d+ +changed=[1-9]`)

// These options of a play save time.
const (
	withoutPackage = "-e saru_package="
	withoutWaiting = withoutPackage + " -e saru_wait_seconds=2"
)

// play edits the templates, and runs the playbook on d1. It must fail with the given words, if there are
// any, and must change exactly the given directors.
func (s *site) play(edit, options, wantFailure string, wantChanged ...string) {
	s.Helper()
	s.mustRun("d1", "cd ansible/files; "+edit)
	began := time.Now()
	// A play has commands and waits for each of the three directors.
	out, err := s.Machine("d1").RunWithin(3*machinelab.WaitTimeout, "cd ansible; env -i HOME=/root PATH=/usr/bin LC_ALL=C.UTF-8 ansible-playbook -i hosts site.yml "+options)
	var changed []string
	for _, m := range recapPattern.FindAllStringSubmatch(out, -1) {
		changed = append(changed, m[1])
	}
	if (err != nil) != (wantFailure != "") || !strings.Contains(out, wantFailure) || !slices.Equal(changed, wantChanged) {
		s.Fatalf("after %s:\n%s\nfailed: %t; want the failure %q, and changes on %v", edit, out, err != nil, wantFailure, wantChanged)
	}
	_, recap, _ := strings.Cut(out, "PLAY RECAP")
	s.Logf("after %s (%.0f s):%s", edit, time.Since(began).Seconds(), strings.Trim(recap, " *"))
}

func TestAnsibleRoleLosesNoConnection(t *testing.T) {
	all := []string{"d1", "d2", "d3"}
	s := newNativeSite(t, all...)
	s.mustRun("d1", `dpkg-deb -R saru_*.deb package
		cp -r package/usr/share/doc/saru/examples/ansible .
		cp saru_*.deb ansible/saru.deb
		package/usr/sbin/saru keygen >files/cluster.key
		cp -r files ansible
		printf '%s\n' '[ssh_connection]' pipelining=true transfer_method=piped control_path_dir=/run/ansible \
			'ssh_args=-o ControlMaster=auto -o ControlPersist=30m -c aes128-gcm@openssh.com' >ansible/ansible.cfg
		printf '%s\n' '[directors]' 'd[1:3]' '[all:vars]' ansible_user=root ansible_python_interpreter=/usr/bin/python3 \
			saru_settle_seconds=3 >ansible/hosts`)
	assertFilesInForce := func() {
		t.Helper()
		for _, d := range all {
			s.mustRun(d, "diff -r ansible/files /etc/saru; systemctl is-enabled saru.target")
			s.repeatUntil(d, "saru health", "3 of 3 directors serve")
		}
	}
	s.play(": the first installation", "", "", all...)
	assertFilesInForce()
	pids := s.listPIDs(all...)
	conns := s.awaitConnsTo(vip, all...)
	load := s.startLoad(vip, conns)

	s.play(": no change", "", "")

	s.play(`sed -i '/^addresses/s/]/, "10.9.0.101"]/' saru.toml; sed -i s/8/9/ checkd.toml; cp * /root/files`, withoutPackage, "", all...)
	conns = append(conns, s.awaitConnsTo("10.9.0.101", all...)...)
	assertFilesInForce()

	const addWrongTracker = `printf '[[track]]\nprocess = "ngnix"\n' >>saru.toml`
	for edit, failure := range map[string]string{
		`echo 'debug = true' >>saru.toml; echo 'colour = 1' >>checkd.toml`: "unknown key",
		addWrongTracker: "Tracker ngnix",
	} {
		s.play(edit, withoutWaiting, failure, "d1")
		s.mustRun("d1", "cp files/* ansible/files")
		assertFilesInForce()
	}
	s.play(`echo '# a comment' >>saru.toml`, withoutPackage+" --check --limit d3", "", "d3")
	s.mustRun("d3", `cp files/* ansible/files; mkdir /etc/saru/.ansible-backup; cd /etc/saru/.ansible-backup
		cp ../*.toml .; saru status --json >status.json; touch drained; saru drain --wait 1s`)
	s.play(": a run was interrupted in its drain", withoutPackage+" --limit d3", "", "d3")
	assertFilesInForce()
	s.assertRestarted(pids, false, all...)

	// These connections end on the directors themselves, so a restart waits for them.
	load.stop()
	conns = append(conns, load.kept...)
	s.assertConnsAlive(conns)
	for _, c := range conns {
		c.Close()
	}
	load = s.startLoad(vip, nil)

	// The key needs a restart, which d1 gets and the drained d2 must not.
	s.mustRun("d2", "saru drain")
	s.play(`sed -i s/1000/2000/ syncd.toml; cp * /root/files`, withoutPackage, "would end the drain", "d1", "d2")
	s.assertRestarted(pids[:3], true, "d1")
	s.assertRestarted(pids[3:], false, "d2", "d3")

	s.mustRun("d2", `saru status --json | grep director_drained; systemctl stop saru.target`)
	s.play(addWrongTracker, withoutWaiting+" --limit d2", "Tracker ngnix", "d2")
	s.mustRun("d2", "cp files/* ansible/files; ! systemctl is-active saru")

	upgrade := func(edit string) {
		t.Helper()
		before := s.listPIDs(all...)
		s.play(edit, "", "", all...)
		s.assertRestarted(before, true, all...)
		assertFilesInForce()
	}
	upgrade(`sed -i '/^Version/s/$/+1/' /root/package/DEBIAN/control; dpkg-deb -Znone -b /root/package ../saru.deb`)

	// The downgrade has no drain, so it would end the connections of a server on the director.
	load.stop()
	sh(t, s.Home, `cp "$1"/saru_*.deb released.deb`, released.DebianPackages(t, released.Newest))
	for _, d := range all {
		s.mustRun(d, `dpkg -i released.deb; systemctl restart saru.target`)
	}
	s.repeatUntil("d1", "saru health", "3 of 3 directors serve")
	upgrade(": the upgrade from the release")
	s.awaitConnsTo(vip, all...)
}

func TestAnsibleRoleTellsNewHarmFromOldTrouble(t *testing.T) {
	playWithoutDirectors(t, "-i hosts.yml judge.yml")
}

func TestAnsibleRoleUndrainsAfterRefusedReload(t *testing.T) {
	playWithoutDirectors(t, "-i localhost, -c local restore.yml")
}

func TestAnsibleRoleNeverRestartsLastServingDirector(t *testing.T) {
	need.Variation(t)
	playWithoutDirectors(t, "-i d1, -c local last.yml")
}

func TestAnsibleRoleLiftsSandboxOnlyForConvertedScripts(t *testing.T) {
	playWithoutDirectors(t, "-i localhost, -c local sandbox.yml")
}

// playWithoutDirectors runs a playbook of testdata/verdicts, which makes its own assertions.
func playWithoutDirectors(t *testing.T, args string) {
	need.Long(t)
	need.Root(t)
	need.Prepared(t, "root-bookworm-ansible")
	need.Target(t, "test-guides")
	shared := t.TempDir()
	sh(t, repoPath(t, "."), `cp -r packaging/ansible/roles test/suites/guides/testdata/verdicts/* "$1"`, shared)
	script := `mkdir /dev/shm
		export LC_ALL=C.UTF-8 ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED=1 ANSIBLE_DUPLICATE_YAML_DICT_KEY=ignore
		ansible-playbook ` + args
	t.Log(sh(t, "/", `unshare --net "$@"`, machinelab.UnshareArgs(t, machinelab.DebianRoot(t, "bookworm-ansible"), shared, "sh", "-ec", script)...))
}
