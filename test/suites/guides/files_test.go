package guides

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"saru/test/lib/need"
)

// An example is one "saru init" of a guide, with the sections that show its input and its result.
type example struct {
	page, host, address string
	sections            []string
}

var examples = []example{
	{"docs/guide-new.md", "d1", "10.9.0.2", []string{"Directors", "The files"}},
	{"docs/guide-new.md", "d1", "10.9.0.2", []string{"More throughput"}},
	{"docs/guide-nat.md", "d1", "10.9.0.2", []string{"NAT"}},
	{"docs/guide-nat.md", "d1", "10.9.0.2", []string{"Full NAT"}},
	{proxyGuide, "d1", "10.9.0.2", []string{"A new pair"}},
	{keepalivedGuide, "d1", "10.9.0.2", []string{"An active and a standby", "Convert"}},
	{keepalivedGuide, "d1", "10.9.0.2", []string{"With virtual servers", "Convert"}},
	{heartbeatGuide, "d1", "10.9.0.2", []string{"From heartbeat with resources"}},
	{heartbeatGuide, "walter", "172.17.60.202", []string{"From heartbeat with ldirectord", "Convert the load balancers"}},
	{"docs/guide-routed.md", "d1", "10.1.1.2", []string{"Directors"}},
	{"docs/guide-anycast.md", "d1", "10.1.1.2", []string{"A site with a name server"}},
}

var (
	shownFilePattern = regexp.MustCompile("(?s)# Made by 'saru init': /etc/saru/(\\S+)\n(.*?)```")
	commentPattern   = regexp.MustCompile(`(?m)^# .*\n`)
)

func TestGuidesShowTheFilesThatInitWrites(t *testing.T) {
	need.Root(t)
	need.NetworkNamespaces(t)
	need.Prepared(t, "build")
	compared := map[string]int{}
	for _, e := range examples {
		dir := e.runInit(t, "")
		for _, shown := range shownFilePattern.FindAllStringSubmatch(e.readSections(t), -1) {
			compared[e.page]++
			written := commentPattern.ReplaceAllString(readFile(t, filepath.Join(dir, shown[1])), "")
			if strings.TrimSpace(written) != strings.TrimSpace(shown[2]) {
				t.Errorf("%s shows in %q:\n%s\nbut init writes:\n%s", e.page, e.sections, shown[2], written)
			}
		}
	}
	for _, e := range examples {
		if n := strings.Count(readFile(t, repoPath(t, e.page)), "# Made by"); n != compared[e.page] {
			t.Errorf("%s shows %d files, of which %d were compared", e.page, n, compared[e.page])
		}
	}
}

func TestEditsInTheGuidesGiveValidFiles(t *testing.T) {
	need.Root(t)
	need.NetworkNamespaces(t)
	need.Prepared(t, "build")
	for page, e := range map[string]example{
		"docs/guide-new.md":     {"docs/guide-new.md", "d1", "10.9.0.2", []string{"Directors"}},
		"docs/changes.md":       {"docs/guide-new.md", "d1", "10.9.0.2", []string{"Directors"}},
		"docs/guide-anycast.md": {"docs/guide-anycast.md", "d1", "10.1.1.2", []string{"A site with a name server"}},
		"docs/guide-clouds.md":  {"docs/guide-routed.md", "d1", "10.1.1.2", []string{"Directors"}},
		proxyGuide:              {proxyGuide, "d1", "10.9.0.2", []string{"A new pair"}},
		keepalivedGuide:         {keepalivedGuide, "d1", "10.9.0.2", []string{"With virtual servers", "Convert"}},
		databaseGuide:           {databaseGuide, "d1", "10.9.0.2", []string{"By hand"}},
	} {
		var edits []string
		for _, st := range readSteps(t, page) {
			if st.Host == e.host && isEdit(st) {
				edits = append(edits, st.Command, "$(basename $file .toml) check --offline $file")
			}
		}
		if edits == nil {
			t.Errorf("%s has no edit", page)
		}
		e.runInit(t, strings.Join(edits, "\n"))
	}
}

// runInit writes the example's input files, runs its "saru init" and then a script, and returns
// the folder that stood for /etc/saru.
func (e example) runInit(t *testing.T, script string) string {
	var inputs, inits []step
	for _, st := range readSteps(t, e.page, e.sections...) {
		switch {
		case strings.HasPrefix(st.Command, "cat >/etc/"):
			inputs = append(inputs, st)
		case strings.Contains(st.Command, "saru init"):
			inits = append(inits, st)
		}
	}
	if inits == nil {
		t.Fatalf("%s has no 'saru init' in %q", e.page, e.sections)
	}
	command := strings.NewReplacer("saru init", "write_files", " --start", "").Replace(inits[0].Command)
	etc := t.TempDir()
	sh(t, etc, `PATH=$1:$PATH unshare --net --mount --uts "${@:2}"`, repoPath(t, "bin"),
		repoPath(t, "test/suites/guides/testdata/example.sh"), e.host, e.address, joinSteps(inputs)+command+"\n"+script)
	return filepath.Join(etc, "saru")
}

func (e example) readSections(t *testing.T) string {
	sections := strings.Split(readFile(t, repoPath(t, e.page)), "\n## ")
	sections = slices.DeleteFunc(sections, func(section string) bool {
		title, _, _ := strings.Cut(section, "\n")
		return !slices.Contains(e.sections, title)
	})
	return strings.Join(sections, "\n")
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}
