package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/test/need"
	"saru/test/released"
)

// installSaruForSSH makes program the saru that the script of writeSSHScript finds on n.
func (n *node) installSaruForSSH(program string) {
	bin := filepath.Join(n.dir, n.addr)
	n.must(os.MkdirAll(bin, 0o700))
	script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=/proc/%d/fd/%d %s \"$@\" --config %s\n", os.Getpid(), int(n.ns), program, n.conf)
	n.must(os.WriteFile(bin+"/saru", []byte(script), 0o700))
}

// writeSSHScript returns a stand-in for ssh, which enters a node's namespace. It appends its
// arguments to the file "calls". The shell code in hook runs first, with the call's number in $call.
func (l *lab) writeSSHScript(hook string) string {
	script := fmt.Sprintf(`#!/bin/sh
echo "$*" >>%[1]s/calls
call=$(wc -l <%[1]s/count); echo >>%[1]s/count
PATH=%[1]s/$1:$PATH
echo "Welcome to $1"
%[2]s
exec sh -c "$2"
`, l.dir, hook)
	l.must(os.WriteFile(l.dir+"/count", []byte("\n"), 0o600))
	l.must(os.WriteFile(l.dir+"/enter", []byte(script), 0o700))
	return l.dir + "/enter"
}

func (l *lab) readKeyFiles() (all string) {
	for _, n := range l.nodes {
		content, err := os.ReadFile(n.keyFile())
		l.must(err)
		all += string(content)
	}
	return all
}

// checkRekeyIsRefused checks that the command names the reason, and changes no key file.
func (n *node) checkRekeyIsRefused(hook, reason string) {
	n.Helper()
	before := n.readKeyFiles()
	out, err := n.saru("rekey", "--ssh", n.writeSSHScript(hook))
	if err == nil || !regexp.MustCompile("the key was not changed: .*"+reason).MatchString(out) || n.readKeyFiles() != before {
		n.Errorf("saru rekey: %v: %s\nwant %q and no change", err, out, reason)
	}
}

// Two directors and a witness get a new key, although the first runs are interrupted in each round.
func TestRekeyChangesTheKeyOfAllNodes(t *testing.T) {
	need.Quick(t)
	l, old := newKeyLab(t, 3)
	d1, d2, witness := l.nodes[0], l.nodes[1], l.nodes[2]
	l.editConfig("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']\n[share]")
	witness.editOwnConfig("[share]\naddresses = [\"10.9.0.100\"]\ninterface = \"eth0\"\ntarget = \"local\"\n", "role = 'witness'\n")
	d2.writeKeys("# the web cluster", old)
	l.must(os.Rename(d2.keyFile(), l.dir+"/linked.key"))
	l.must(os.Symlink("linked.key", d2.keyFile()))
	exe, err := os.Executable()
	l.must(err)
	for _, n := range l.nodes {
		n.installSaruForSSH(exe)
		n.start()
	}
	d1.awaitHealth(0, directorsServe(2, 2))
	l.awaitBuckets("both share", func(open map[string]int) bool { return open["d1"] == 128 && open["d2"] == 128 })
	check := l.watchForDisturbance()

	d1.checkRekeyIsRefused(`[ $1 = 10.9.0.4 ] && echo "No route to host" >&2 && exit 255`, "10.9.0.4: not reached: No route to host")
	d1.checkRekeyIsRefused(`exec </dev/null`, "remove -n from --ssh")
	d2.editOwnConfig(`, "10.9.0.4"`, "")
	d2.checkRekeyIsRefused("", "lists or hears the node 10.9.0.4")
	d2.editOwnConfig(`"10.9.0.3"]`, `"10.9.0.3", "10.9.0.4"]`)
	d2.editOwnConfig("[share]", "mistake = 1\n[share]")
	d1.checkRekeyIsRefused("", "10.9.0.3: .*mistake")
	d2.editOwnConfig("mistake = 1\n", "")

	// Each run makes two calls to ask, and two in each round.
	var printed, keyFiles string
	for i, hook := range []string{
		`[ $call = 4 ] && cat >&2 && exit 255`,
		`[ $call = 5 ] && sh -c "$2" && exit 255`,
		`[ $call = 8 ] && exit 255`,
	} {
		out, err := l.nodes[i].saru("rekey", "--ssh", l.writeSSHScript(hook))
		if err == nil || !strings.Contains(out, fmt.Sprintf("round %d of 3 stopped at", i+1)) {
			t.Fatalf("run %d: %v: %s", i+1, err, out)
		}
		printed, keyFiles = printed+out, keyFiles+l.readKeyFiles()
	}
	out, err := d2.saru("rekey", "--ssh", l.writeSSHScript(""))
	if t.Logf("saru rekey printed:\n%s%s", printed, out); err != nil {
		t.Fatal(err)
	}
	check()

	keys, err := seal.LoadKeyring(d1.keyFile())
	l.must(err)
	want := keys.Fingerprints()
	for _, n := range l.nodes {
		st, err := n.status()
		if l.must(err); st.Keys.String() != want.Seals+"; seed "+want.Seed || !strings.Contains(out, "the key is now "+want.Seals) {
			t.Errorf("%s has the keys %v, and its file %v", n.name, st.Keys, want)
		}
		log, _ := os.ReadFile(n.conf + ".log")
		printed += string(log)
	}
	if !strings.Contains(out, "the seed "+want.Seed+", as a rule the cluster's first key, stays") {
		t.Errorf("the output does not say that the first key remains:\n%s", out)
	}
	if linked, _ := os.ReadFile(l.dir + "/linked.key"); !regexp.MustCompile(`^# the web cluster\n\S{44}\nseed ` + regexp.QuoteMeta(old) + "\n$").Match(linked) {
		t.Errorf("the file behind d2's link is\n%s", linked)
	}
	calls, _ := os.ReadFile(l.dir + "/calls")
	for _, key := range regexp.MustCompile(`\S{43}=`).FindAllString(keyFiles+l.readKeyFiles(), -1) {
		if strings.Contains(printed+out+string(calls), key) {
			t.Errorf("the key %s is in the output, a log or an argument", key)
		}
	}
}

func TestRekeyRefusesANodeOfAnOlderRelease(t *testing.T) {
	need.Long(t)
	l, _ := newKeyLab(t, 2)
	d1, d2, release := l.nodes[0], l.nodes[1], released.Binaries(t, released.V020).Saru
	d2.installSaruForSSH(release)
	d1.checkRekeyIsRefused("", "10.9.0.3: its saru is too old")

	// The package was upgraded, and the daemon is still the old one.
	d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, release)
	l.eventually("the old saru answers", func() string {
		if _, err := d2.status(); err != nil {
			return err.Error()
		}
		return ""
	})
	exe, err := os.Executable()
	l.must(err)
	d2.installSaruForSSH(exe)
	d1.checkRekeyIsRefused("", "10.9.0.3: saru runs a version before 0.3.0; restart it")
}

func TestRekeyKeepsACLOfKeyFile(t *testing.T) {
	const attribute, keyFile = "system.posix_acl_access", "/etc/saru/cluster.key"
	// This is user::rw-, user:0:r--, group::---, mask::---, other::---. A wider mask would make the key unusable.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x00\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	l, d1, d2, _ := newPushLab(t)
	l.must(unix.Setxattr(l.path(d2, keyFile), attribute, []byte(acl), 0))
	l.expect(d1, "saru rekey --ssh $ssh", 0, "the key is now")
	got := make([]byte, len(acl))
	if _, err := unix.Getxattr(l.path(d2, keyFile), attribute, got); err != nil || string(got) != acl {
		t.Errorf("the ACL is %q: %v", got, err)
	}
}
