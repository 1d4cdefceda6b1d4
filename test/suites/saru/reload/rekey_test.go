package reload

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/seal"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// installSaruForSSH makes program the saru that the script of writeSSHScript finds on n.
func installSaruForSSH(n *sarulab.Node, program string) {
	bin := filepath.Join(n.Dir, n.Addr)
	n.Must(os.MkdirAll(bin, 0o700))
	script := fmt.Sprintf("#!/bin/sh\nexec nsenter --net=/proc/%d/fd/%d %s \"$@\" --config %s\n", os.Getpid(), int(n.NS), program, n.Conf)
	n.Must(os.WriteFile(bin+"/saru", []byte(script), 0o700))
}

// writeSSHScript returns a stand-in for ssh, which enters a node's namespace. It appends its
// arguments to the file "calls". The shell code in hook runs first, with the call's number in $call.
func writeSSHScript(l *sarulab.Lab, hook string) string {
	script := fmt.Sprintf(`#!/bin/sh
echo "$*" >>%[1]s/calls
call=$(wc -l <%[1]s/count); echo >>%[1]s/count
PATH=%[1]s/$1:$PATH
echo "Welcome to $1"
%[2]s
exec sh -c "$2"
`, l.Dir, hook)
	l.Must(os.WriteFile(l.Dir+"/count", []byte("\n"), 0o600))
	l.Must(os.WriteFile(l.Dir+"/enter", []byte(script), 0o700))
	return l.Dir + "/enter"
}

func readKeyFiles(l *sarulab.Lab) (all string) {
	for _, n := range l.Nodes {
		content, err := os.ReadFile(keyFile(n))
		l.Must(err)
		all += string(content)
	}
	return all
}

// checkRekeyIsRefused checks that the command names the reason, and changes no key file.
func checkRekeyIsRefused(n *sarulab.Node, hook, reason string) {
	n.Helper()
	before := readKeyFiles(n.Lab)
	out, err := n.Saru("rekey", "--ssh", writeSSHScript(n.Lab, hook))
	if err == nil || !regexp.MustCompile("the key was not changed: .*"+reason).MatchString(out) || readKeyFiles(n.Lab) != before {
		n.Errorf("saru rekey: %v: %s\nwant %q and no change", err, out, reason)
	}
}

// Two directors and a witness get a new key, although the first runs are interrupted in each round.
func TestRekeyChangesTheKeyOfAllNodes(t *testing.T) {
	need.Quick(t)
	l, old := newKeyLab(t, 3)
	d1, d2, witness := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	l.EditConfig("[share]", "quorum = 'majority'\nvoters = ['d1', 'd2', 'd3']\n[share]")
	witness.EditOwnConfig("[share]\naddresses = [\"10.9.0.100\"]\ninterface = \"eth0\"\ntarget = \"local\"\n", "role = 'witness'\n")
	writeKeys(d2, "# the web cluster", old)
	l.Must(os.Rename(keyFile(d2), l.Dir+"/linked.key"))
	l.Must(os.Symlink("linked.key", keyFile(d2)))
	exe := sarulab.Program(t)
	for _, n := range l.Nodes {
		installSaruForSSH(n, exe)
		n.Start()
	}
	d1.AwaitHealth(0, sarulab.DirectorsServe(2, 2))
	l.AwaitBuckets("both share", func(open map[string]int) bool { return open["d1"] == 128 && open["d2"] == 128 })
	check := watchForDisturbance(l)

	checkRekeyIsRefused(d1, `[ $1 = 10.9.0.4 ] && echo "No route to host" >&2 && exit 255`, "10.9.0.4: not reached: No route to host")
	checkRekeyIsRefused(d1, `exec </dev/null`, "remove -n from --ssh")
	d2.EditOwnConfig(`, "10.9.0.4"`, "")
	checkRekeyIsRefused(d2, "", "lists or hears the node 10.9.0.4")
	d2.EditOwnConfig(`"10.9.0.3"]`, `"10.9.0.3", "10.9.0.4"]`)
	d2.EditOwnConfig("[share]", "mistake = 1\n[share]")
	checkRekeyIsRefused(d1, "", "10.9.0.3: .*mistake")
	d2.EditOwnConfig("mistake = 1\n", "")

	// Each run makes two calls to ask, and two in each round.
	var printed, keyFiles string
	for i, hook := range []string{
		`[ $call = 4 ] && cat >&2 && exit 255`,
		`[ $call = 5 ] && sh -c "$2" && exit 255`,
		`[ $call = 8 ] && exit 255`,
	} {
		out, err := l.Nodes[i].Saru("rekey", "--ssh", writeSSHScript(l, hook))
		if err == nil || !strings.Contains(out, fmt.Sprintf("round %d of 3 stopped at", i+1)) {
			t.Fatalf("run %d: %v: %s", i+1, err, out)
		}
		printed, keyFiles = printed+out, keyFiles+readKeyFiles(l)
	}
	out, err := d2.Saru("rekey", "--ssh", writeSSHScript(l, ""))
	if t.Logf("saru rekey printed:\n%s%s", printed, out); err != nil {
		t.Fatal(err)
	}
	check()

	keys, err := seal.LoadKeyring(keyFile(d1))
	l.Must(err)
	want := keys.Fingerprints()
	for _, n := range l.Nodes {
		st, err := n.Status()
		if l.Must(err); st.Keys.String() != want.Seals+"; seed "+want.Seed || !strings.Contains(out, "the key is now "+want.Seals) {
			t.Errorf("%s has the keys %v, and its file %v", n.Name, st.Keys, want)
		}
		log, _ := os.ReadFile(n.Conf + ".log")
		printed += string(log)
	}
	if !strings.Contains(out, "the seed "+want.Seed+", as a rule the cluster's first key, stays") {
		t.Errorf("the output does not say that the first key remains:\n%s", out)
	}
	if linked, _ := os.ReadFile(l.Dir + "/linked.key"); !regexp.MustCompile(`^# the web cluster\n\S{44}\nseed ` + regexp.QuoteMeta(old) + "\n$").Match(linked) {
		t.Errorf("the file behind d2's link is\n%s", linked)
	}
	calls, _ := os.ReadFile(l.Dir + "/calls")
	for _, key := range regexp.MustCompile(`\S{43}=`).FindAllString(keyFiles+readKeyFiles(l), -1) {
		if strings.Contains(printed+out+string(calls), key) {
			t.Errorf("the key %s is in the output, a log or an argument", key)
		}
	}
}

func TestRekeyKeepsACLOfKeyFile(t *testing.T) {
	const attribute, keyFile = "system.posix_acl_access", "/etc/saru/cluster.key"
	// This is user::rw-, user:0:r--, group::---, mask::---, other::---. A wider mask would make the key unusable.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x00\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.Must(unix.Setxattr(l.Path(d2, keyFile), attribute, []byte(acl), 0))
	l.Expect(d1, "saru rekey --ssh $ssh", 0, "the key is now")
	got := make([]byte, len(acl))
	if _, err := unix.Getxattr(l.Path(d2, keyFile), attribute, got); err != nil || string(got) != acl {
		t.Errorf("the ACL is %q: %v", got, err)
	}
}
