package containers

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/need"
)

func TestPairSurvivesKilledContainerInEachMode(t *testing.T) {
	need.BPF(t)
	for _, mode := range []string{"single", "flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			s := newPodmanHosts(t, lab.Topology{}, "--mode", mode, "--sticky=false")
			for _, h := range s.hosts {
				serveEcho(t, h.Node)
			}
			s.hosts[0].giveNameOfLockToOtherUser()
			for _, h := range s.hosts {
				h.create("saru")
			}
			s.awaitHealth()
			for _, h := range s.hosts {
				h.assertRefusesSecondSaru()
			}
			load := startLoad(t, s.Clients[0])
			victim, survivor := s.sortByShare()
			if status := victim.status(); status.Filter.Backend != "bpf" || !status.Engine.HasRealtimePriority {
				t.Errorf("saru lacks BPF or its priority: %+v, %+v", status.Filter, status.Engine)
			}
			victim.destroy("saru")
			load.awaitEchoes("the kill")
			survivor.awaitLevel(verdict.Degraded)
			survivor.run("podman", "healthcheck", "run", survivor.container("saru"))
			victim.create("saru")
			s.awaitHealth()
			survivor.stop("saru")
			load.awaitEchoes("the other's stop")

			// The new container also undoes what the killed one has changed.
			victim.stop("saru")
			left := victim.run("sh", "-c", "nft list tables; ip -o address show to 10.9.0.100; sysctl -n net.ipv4.conf.eth0.arp_announce")
			if left != "0" {
				t.Errorf("the host keeps tables, an address or a sysctl:\n%s", left)
			}
		})
	}
}

func (h *host) giveNameOfLockToOtherUser() {
	const nobody = 65534
	labtest.Must(h.t, h.Do(func() error {
		fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		h.t.Cleanup(func() { unix.Close(fd) })
		return errors.Join(unix.Fchown(fd, nobody, nobody), unix.Bind(fd, &unix.SockaddrUnix{Name: "@saru-director"}))
	}))
}

// assertRefusesSecondSaru starts a container that has a /run/saru of its own, so that only the lock
// tells it of the first.
func (h *host) assertRefusesSecondSaru() {
	saru := readService(h.t, "saru")
	saru.Restart = "no"
	saru.Volumes[slices.Index(saru.Volumes, "/run/saru:/run/saru")] = h.t.TempDir() + ":/run/saru"
	h.createWith("second", saru)
	await(h.t, "the second saru fails", func() bool { return h.hasFailed("second") })
	if log := h.run("podman", "logs", h.container("second")); !strings.Contains(log, "another saru serves") {
		h.t.Errorf("the second saru fails for another reason:\n%s", log)
	}
	h.destroy("second")
}

func (h *host) awaitLevel(level verdict.Level) {
	h.t.Helper()
	await(h.t, h.Name+" says "+level.String(), func() bool {
		v := h.status().Verdict
		return v != nil && v.Level == level
	})
}

func TestSaruNeedsEachCapabilityAndTheSysctls(t *testing.T) {
	need.BPF(t)
	h := newPodmanHosts(t, lab.Topology{}, "--mode", "forward").hosts[0]
	fails := func() bool { return h.hasFailed("saru") }
	lacksPriority := func() bool {
		engine := h.status().Engine
		return engine.LastHeartbeatNumber > 0 && !engine.HasRealtimePriority
	}
	h.checkEachCapability("saru", map[string]func() bool{
		"NET_ADMIN": fails, "NET_RAW": fails, "NET_BIND_SERVICE": fails, "BPF": fails,
		"SYS_NICE": lacksPriority, "IPC_LOCK": lacksPriority,
	})

	saru := readService(t, "saru")
	saru.Volumes = slices.DeleteFunc(saru.Volumes, func(v string) bool { return strings.HasPrefix(v, "/proc") })
	h.createWith("saru", saru)
	await(t, "the log names the missing mount", func() bool {
		return strings.Contains(h.run("podman", "logs", h.container("saru")), "/host/proc/sys/net")
	})
}

func TestTrackersAndHealthCheckInContainer(t *testing.T) {
	s := newPodmanHosts(t, lab.Topology{}, "--mode", "single")
	for _, h := range s.hosts {
		serveEcho(t, h.Node)
		labtest.Must(t, os.Chmod(h.Path("cluster.key"), 0o440))
		labtest.Must(t, os.WriteFile(h.Path("orphan"), []byte("#!/bin/sh\nsleep 0.1 &\n"), 0o755))
		labtest.Must(t, h.Set("saru", "[[track]]\ncommand = '/etc/saru/orphan'"))
	}
	shared, private := s.hosts[0], s.hosts[1]
	labtest.Must(t, shared.Set("saru", "[[track]]\nprocess = 'conmon'"))
	shared.create("saru")
	saru := readService(t, "saru")
	saru.PID = ""
	private.createWith("saru", saru)
	s.awaitHealth()

	await(t, "the tracker has left five orphans", func() bool {
		trackers := private.status().Trackers
		return len(trackers) > 0 && trackers[0].PassedChecks >= 5
	})
	await(t, "process 1 has reaped them", func() bool { return !strings.Contains(private.exec("saru", "ps", "-o", "stat"), "\nZ") })

	labtest.Must(t, private.Set("saru", "[[track]]\nprocess = 'conmon'\neffect = 'close'"))
	private.exec("saru", "saru", "reload")
	shared.stop("saru")
	private.awaitLevel(verdict.NotServed)
	if out := private.exec("saru", "saru", "status"); !strings.Contains(out, "container") {
		t.Errorf("the status does not say why the tracker fails:\n%s", out)
	}

	// A restart would help neither with the tracker nor with a bad file.
	labtest.Must(t, private.WriteFile("saru.toml", "a mistake"))
	private.run("podman", "healthcheck", "run", private.container("saru"))
	private.run("podman", "kill", "--signal=STOP", private.container("saru"))
	if _, err := private.try("podman", "healthcheck", "run", private.container("saru")); err == nil {
		t.Error("a saru that hangs passes the health check")
	}
}
