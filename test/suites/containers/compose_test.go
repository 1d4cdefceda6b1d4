package containers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/labtest"

	"go.yaml.in/yaml/v4"
)

const composePath = "../../../packaging/compose.yaml"

// A service has all keys that the Compose file uses. Any other key fails the tests, so that podman
// cannot run with other settings than the file's.
type service struct {
	Image       string
	Entrypoint  []string
	Command     []string
	Profiles    []string
	PID         string
	Restart     string
	Volumes     []string
	Devices     []string
	Tmpfs       []string
	DependsOn   []string      `yaml:"depends_on"`
	NetworkMode string        `yaml:"network_mode"`
	ReadOnly    bool          `yaml:"read_only"`
	CapAdd      []string      `yaml:"cap_add"`
	CapDrop     []string      `yaml:"cap_drop"`
	SecurityOpt []string      `yaml:"security_opt"`
	StopGrace   time.Duration `yaml:"stop_grace_period"`
	Healthcheck struct {
		Test     []string
		Interval string
	}
}

func readService(t *testing.T, name string) service {
	t.Helper()
	text, err := os.ReadFile(composePath)
	labtest.Must(t, err)
	var file struct {
		Common   service `yaml:"x-common"`
		Services map[string]service
		// podman creates a named volume at its first use.
		Volumes map[string]struct{}
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	labtest.Must(t, decoder.Decode(&file))
	return file.Services[name]
}

// No test host has SELinux. A service's own security_opt replaces the common list, so the
// option is easily lost.
func TestEveryServiceDisablesSELinuxLabels(t *testing.T) {
	for _, name := range append(listStartOrder(t, "saru"), "init") {
		if !slices.Contains(readService(t, name).SecurityOpt, "label=disable") {
			t.Errorf("%s lacks label=disable, so SELinux would deny it the host's folders", name)
		}
	}
}

// listStartOrder returns a service after those that it depends on.
func listStartOrder(t *testing.T, name string) (order []string) {
	for _, earlier := range readService(t, name).DependsOn {
		order = append(order, listStartOrder(t, earlier)...)
	}
	return append(order, name)
}

// runArgs returns the arguments of "podman run" that mean the same as the service.
func (s service) runArgs() (args []string) {
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				args = append(args, "--"+flag+"="+value)
			}
		}
	}
	add("network", s.NetworkMode)
	add("pid", s.PID)
	add("restart", s.Restart)
	add("read-only", fmt.Sprint(s.ReadOnly))
	add("stop-timeout", fmt.Sprint(s.StopGrace.Seconds()))
	add("cap-drop", s.CapDrop...)
	add("cap-add", s.CapAdd...)
	add("security-opt", s.SecurityOpt...)
	add("volume", s.Volumes...)
	add("device", s.Devices...)
	add("tmpfs", s.Tmpfs...)
	add("entrypoint", encodeList(s.Entrypoint))
	add("health-cmd", strings.Join(s.Healthcheck.Test, " "))
	add("health-interval", s.Healthcheck.Interval)
	args = append(args, s.Image)
	return append(args, s.Command...)
}

func encodeList(words []string) string {
	if words == nil {
		return ""
	}
	// Strings always have an encoding.
	text, _ := json.Marshal(words)
	return string(text)
}
