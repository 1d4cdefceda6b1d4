package console

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"saru/internal/seal"
	"saru/test/lab"
	"saru/test/need"
)

// A site is a lab whose first director runs the console.
type site struct {
	*testing.T
	*lab.Lab
}

// outDir has the screenshots and the recording.
const outDir = "../../out/console"

// recordingDir returns the folder with the answers that TestConsoleShowsRealSyncdAndCheckd has saved.
func recordingDir(t *testing.T) string {
	need.Long(t)
	need.Prepared(t, "console-recording")
	return filepath.Join(outDir, "recording")
}

func newSite(t *testing.T, topology lab.Topology) *site {
	need.Root(t)
	need.Long(t)
	need.Prepared(t, "build")
	need.Target(t, "test-console")
	s := &site{T: t}
	var err error
	s.Lab, err = lab.New(t.Context(), topology, t.TempDir())
	s.must(err)
	t.Cleanup(func() { s.must(s.Close()) })
	s.must(os.WriteFile(s.keyFile(), []byte(seal.NewKey()), 0o600))
	return s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) keyFile() string { return filepath.Join(s.Dir, "key") }

func socketPath(d *lab.Director, daemon string) string { return filepath.Join(d.Dir, daemon+".sock") }

// await waits until text matches a pattern, and returns the groups.
func (s *site) await(pattern string, text func() string) []string {
	s.Helper()
	want := regexp.MustCompile("(?s)" + pattern)
	for start := time.Now(); ; time.Sleep(300 * time.Millisecond) {
		got := text()
		if m := want.FindStringSubmatch(got); m != nil {
			return m
		}
		if time.Since(start) > 90*time.Second {
			s.Fatalf("no %q in:\n%s", pattern, got)
		}
	}
}

// startProgram runs a command of a program with that program's configuration.
func (s *site) startProgram(d *lab.Director, program string, args ...string) (_ *lab.Process, output func() string) {
	path, err := filepath.Abs("../../bin/" + program)
	s.must(err)
	p, err := d.Start(s.Context(), program+"-"+args[0], append([]string{path, "--config", program + ".toml"}, args...), lab.Options{})
	s.must(err)
	output = func() string {
		text, _ := os.ReadFile(p.Log)
		return string(text)
	}
	s.Cleanup(func() {
		if s.Failed() {
			s.Logf("%s on %s:\n%s", p.Name, d.Name, output())
		}
	})
	return p, output
}

// startDaemon starts a daemon, and waits until it is ready. The last section of config must be
// [control].
func (s *site) startDaemon(d *lab.Director, name, config string) *lab.Process {
	config += fmt.Sprintf("\nsocket = %q\n", socketPath(d, name))
	s.must(os.WriteFile(filepath.Join(d.Dir, name+".toml"), []byte(config), 0o600))
	p, output := s.startProgram(d, name, "run", "--log_facility", "-")
	s.await("msg=ready", output)
	return p
}

func (s *site) startSaru(d *lab.Director, node, sections string) *lab.Process {
	return s.startDaemon(d, "saru", fmt.Sprintf("[cluster]\nname = 'shop'\nnode = %q\nbind = %q\njoin = ['10.9.0.2']\nkey_file = %q\n%s\n[control]\nsyncd = %q\ncheckd = %q",
		node, d.Addr, s.keyFile(), sections, socketPath(d, "syncd"), socketPath(d, "checkd")))
}

// startConsole starts the console.
func (s *site) startConsole(flags ...string) (p *lab.Process, address, token string) {
	d := s.Directors[0]
	p, output := s.startProgram(d, "saru", append([]string{"web"}, flags...)...)
	m := s.await(`(http://\S+)#(\w+)\n`, output)
	return p, m[1], m[2]
}

// get returns the answer to a request on the first director, or the error's text.
func (s *site) get(address, token string) string {
	dial := func(_ context.Context, network, to string) (c net.Conn, err error) {
		err = s.Directors[0].Do(func() error {
			c, err = net.Dial(network, to)
			return err
		})
		return c, err
	}
	r, err := http.NewRequestWithContext(s.Context(), http.MethodGet, address, nil)
	s.must(err)
	r.Header.Set("Authorization", "Bearer "+token)
	answer, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	s.must(err)
	return string(text)
}

// serve answers HTTP on a node until the test ends.
func (s *site) serve(n *lab.Node, network, address string, h http.Handler) {
	s.must(n.Do(func() error {
		ln, err := net.Listen(network, address)
		if err == nil {
			server := &http.Server{Handler: h}
			go server.Serve(ln)
			s.Cleanup(func() { server.Close() })
		}
		return err
	}))
}
