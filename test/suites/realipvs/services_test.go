package realipvs

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf/features"

	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

const (
	// editedPort has the UDP service that is edited.
	editedPort = 8021
	// bystanderPort has a UDP service that is never edited.
	bystanderPort = 8022
)

// A serviceEdit is a change of the virtual services that requires another division.
type serviceEdit struct {
	description string
	// commands are for ipvsadm -R, separated by "; ".
	commands string
	// affectedPorts are the ports of the streams that may lose datagrams.
	affectedPorts []uint16
}

var (
	streamPorts = []uint16{editedPort, bystanderPort}

	persistenceEdits = []serviceEdit{
		{"make two services persistent", "-E -u EDITED -s rr -p 60; -E -t TALK -s rr -p 60", []uint16{editedPort}},
		{"end their persistence", "-E -u EDITED -s rr; -E -t TALK -s rr", []uint16{editedPort}},
	}
	allEdits = append([]serviceEdit{
		{"add a persistent service", "-A -t VIP:443 -s rr -p 60 -M 255.255.255.0", nil},
		{"add FTP", "-A -t VIP:21 -s rr", nil},
		{"add SIP", "-A -u VIP:5060 -s rr -p 60 --pe sip", nil},
		{"delete all three", "-D -t VIP:443; -D -t VIP:21; -D -u VIP:5060", nil},
		{"add a service on all ports", "-A -u VIP:0 -s rr -p 60 -M 255.255.255.0", nil},
		{"delete it", "-D -u VIP:0", nil},
		{"add a persistent mark", "-A -f 7 -s rr -p 60 -M 255.255.255.0", nil},
		{"delete the mark", "-D -f 7", nil},
	}, persistenceEdits...)
)

// Services are added, edited and deleted on three directors under load. No share closes,
// no connection fails, and no datagram is accepted twice. A service loses datagrams only
// if its own division changes, for at most 100 ms of the guest's counted clock.
func TestServiceEditsUnderLoadBreakNoConnection(t *testing.T) {
	need.Long(t)
	for _, c := range []struct {
		name, share string
		edits       []serviceEdit
	}{
		{"hash", "gather = 'none'", allEdits},
		{"nat", "gather = 'none'\n" + insideConfig, allEdits},
		{"gathered", "", []serviceEdit{{"add SIP", "-A -u VIP:5060 -s rr -p 60 --pe sip", streamPorts}}},
		{"block", "method = 'block'\nsense = 'src-port'", persistenceEdits[:1]},
		{"flood", "mode = 'flood'", persistenceEdits[:1]},
		// Mode single follows services only under NAT, and divides them by address anyway.
		{"single", "mode = 'single'\nprefer = ['d1']\n" + insideConfig, []serviceEdit{{"add a netmask", "-E -u EDITED -s rr -p 60 -M 255.255.255.0", nil}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "hash" && c.name != "gathered" {
				// The cases hash and gathered show this with the default mode and method.
				need.VariationCase(t)
			}
			newEditedServices(t, clusterOptions{shareConfig: c.share}, 0).applyUnderLoad(c.edits, 100*time.Millisecond)
		})
	}
}

func TestEditOfFirewallMarkServiceBreaksNoConnection(t *testing.T) {
	// TestServiceEditsUnderLoadBreakNoConnection makes a service with a port persistent.
	need.Variation(t)
	need.Long(t)
	s := newEditedServices(t, clusterOptions{shareConfig: "gather = 'none'"}, 7)
	s.applyUnderLoad([]serviceEdit{{"make the mark persistent", "-E -f 7 -s rr -p 60", []uint16{editedPort}}}, 100*time.Millisecond)
}

// Under LVS-NAT replies reach the wrong director until the division knows their service. So a
// new service must be noticed at once. It translates to a port that is divided differently.
func TestNewNATServiceChangesDivisionQuickly(t *testing.T) {
	need.Long(t)
	// The backends take different times to load a division.
	for _, backend := range []string{"auto", "nftables"} {
		t.Run(backend, func(t *testing.T) {
			if backend != "auto" {
				// The case auto shows this with the default backend.
				need.VariationCase(t)
			}
			t.Setenv(lab.EnvBackend, backend)
			addNATServices(t)
		})
	}
}

// slowVerifierTime is what the verifier of Linux 7 adds to a load of saru's program, by the counted
// clock. It analyses the arguments of each call first (bpf_compute_subprog_arg_access).
const slowVerifierTime = 350 * time.Millisecond

func addNATServices(t *testing.T) {
	s := newEditedServices(t, clusterOptions{shareConfig: insideConfig}, 0)
	// Most of this time the three directors load the division, on one processor.
	limit := 800 * time.Millisecond
	version, err := features.LinuxVersionCode()
	s.must(err)
	if version >= 7<<16 && lab.TestedBackend(t.Name()).InUse() == "bpf" {
		limit += 3 * slowVerifierTime
	}
	for port := range uint16(5) {
		port += 8030
		e := serviceEdit{description: "add a service", commands: fmt.Sprintf("-A -u VIP:%d -s rr", port)}
		for _, r := range s.lab.RealServers {
			e.commands += fmt.Sprintf("; -a -u VIP:%d -r %v:%d -m", port, r.Addr, editedPort)
		}
		s.apply(e)
		added := time.Now()
		m := s.startUDPStream(port)
		_, switched := s.awaitStage("switched", s.lab.Directors...)
		h := m.awaitLosses()
		t.Logf("port %d: switched after %v; %+v", port, switched.Sub(added).Round(time.Millisecond), h)
		if switched.Sub(added) > limit || h.Duplicated > 0 {
			t.Error("the switch was late, or datagrams were accepted twice")
		}
		s.assertLossesOnlyIn(nil, 0)
		s.awaitChangeEnd()
	}
}

// applyUnderLoad makes the edits while connections are opened. Each change of the division may
// take as long as gap.
func (s *editedServices) applyUnderLoad(edits []serviceEdit, gap time.Duration) {
	// A standby may switch without the stage "both".
	holders := slices.DeleteFunc(s.servingDirectors(), func(d *lab.Director) bool { return s.saruStatus(d).Share.OpenBuckets == 0 })
	o := s.startDialer(s.lab.Clients[0], newConnRate/10)
	for _, e := range edits {
		s.apply(e)
		_, switched := s.awaitStage("switched", s.lab.Directors...)
		widened, _ := s.awaitStage("both", holders...)
		s.t.Logf("%s: two divisions ruled for %v", e.description, switched.Sub(widened).Round(time.Millisecond))
		if switched.Sub(widened) > gap {
			s.t.Errorf("that is longer than %v", gap)
		}
		s.flows.awaitAllAnswered(e.description)
		s.assertLossesOnlyIn(e.affectedPorts, gap)
	}
	s.flows.awaitProgress("while the old division lingers")
	o.finish()
	o.assertNoneFailed()
	if o.readLog().last.Done == 0 {
		s.t.Error("no connection was opened")
	}
	s.flows.awaitAllAnswered("at the end")
	s.assertLossesOnlyIn(nil, 0)
}

// A director loses its power while two divisions are in force. The others finish the change
// when its lease has ended.
func TestDivisionChangeCompletesAfterPowerCut(t *testing.T) {
	need.Long(t)
	// The delay prolongs the change. The victim could not renew the default lease through it.
	const delay, lease = 300 * time.Millisecond, 6 * time.Second
	s := newEditedServices(t, clusterOptions{ownLease: lease}, 0)
	victim := s.lab.Directors[2]
	s.must(victim.Netem(0, delay))
	s.apply(persistenceEdits[0])
	s.awaitStage("both", s.lab.Directors[0])
	cut := time.Now()
	s.powerCut(victim)
	if _, switched := s.awaitStage("switched", s.servingDirectors()...); switched.Before(cut) {
		t.Error("the change had ended before the power cut")
	}
	s.assertLossesOnlyIn(streamPorts, lease+lease/4)
	s.flows.awaitAllAnswered("after the power cut")
}

// moveClientsToOneDirector adds a persistent mark with a netmask, which gives all clients one
// bucket. It returns once the old division no longer lingers.
func (s *ipvsCluster) moveClientsToOneDirector(protocol string, port int) {
	s.t.Helper()
	owners := func() int {
		all := map[*lab.Director]bool{}
		for _, client := range s.lab.Clients {
			d, _ := s.ownerOf(fmt.Sprintf("%s %v:40000 %v:%d", protocol, client.Addr, s.lab.Topology.VIP, port))
			all[d] = true
		}
		return len(all)
	}
	before, e := owners(), editedServices{ipvsCluster: s}
	e.apply(serviceEdit{description: "add a mark", commands: "-A -f 7 -s rr -p 60 -M 255.255.255.0"})
	e.awaitStage("switched", s.lab.Directors...)
	s.awaitChangeEnd()
	// By chance they may have had only one.
	s.t.Logf("the clients had %d directors", before)
	if after := owners(); after != 1 {
		s.t.Errorf("the clients have %d directors, want one", after)
	}
}

// awaitChangeEnd waits until no old division lingers.
func (s *ipvsCluster) awaitChangeEnd() {
	s.t.Helper()
	s.eventually("the change ends", func() error {
		if slices.ContainsFunc(s.lab.Directors, func(d *lab.Director) bool { return s.saruStatus(d).Share.IsDivisionChanging }) {
			return errors.New("a division lingers")
		}
		return nil
	})
}

// editedServices is a cluster with long connections and two streams.
type editedServices struct {
	*ipvsCluster
	flows   *echoFlows
	streams map[uint16]*udpStream
	// lastEditAt is when the last edit began.
	lastEditAt time.Time
}

// newEditedServices starts a cluster. Unless mark is 0, the edited service is a service of that
// firewall mark.
func newEditedServices(t *testing.T, options clusterOptions, mark int) *editedServices {
	share := options.shareConfig
	options.modules = []string{"ip_vs_pe_sip"}
	topology := lab.Topology{Name: "edits", Directors: 3, RealServers: 2, Clients: 2, NoFlood: strings.Contains(share, "single")}
	forward := lab.Gate
	if strings.Contains(share, insideConfig) {
		topology.Gateway, forward = insideGateway, lab.Masq
	}
	topology.Services = []lab.Service{
		{Proto: "tcp", Port: echoPort, Forward: forward},
		{Proto: "udp", Port: editedPort, Forward: forward, Mark: mark},
		{Proto: "udp", Port: bystanderPort, Forward: forward},
	}
	s := &editedServices{ipvsCluster: newIPVSCluster(t, topology, options), streams: map[uint16]*udpStream{}}
	s.serveEcho(echoPort)
	if strings.Contains(share, "single") {
		s.awaitOwner(s.lab.Directors[0])
	} else {
		s.awaitAllBucketsServed()
	}
	s.flows = s.newEchoFlows()
	for _, client := range s.lab.Clients {
		s.flows.openFlows(client, 8)
	}
	for _, port := range streamPorts {
		s.serveUDP(port, func(_ string, datagram []byte) []byte { return datagram })
		s.streams[port] = s.startUDPStream(port)
	}
	s.flows.awaitAllAnswered("before the edits")
	for _, m := range s.streams {
		m.awaitLosses()
	}
	return s
}

// apply makes an edit on one director after another.
func (s *editedServices) apply(e serviceEdit) {
	s.t.Helper()
	vip := s.lab.Topology.VIP
	script := strings.NewReplacer(
		"; ", "\n", "VIP", vip.String(), "EDITED", fmt.Sprint(vip, ":", editedPort), "TALK", fmt.Sprint(vip, ":", echoPort),
	).Replace(e.commands + "\n")
	s.lastEditAt = time.Now()
	for _, d := range s.lab.Directors {
		if out, err := d.RunWith(s.t.Context(), lab.Options{Stdin: []byte(script)}, "ipvsadm", "-R"); err != nil {
			s.t.Fatalf("%s: %v: %s", e.description, err, out)
		}
	}
}

// awaitStage waits until the directors have entered a stage of the division's change since the
// last edit. It returns when the first and the last of them did.
func (s *editedServices) awaitStage(stage string, directors ...*lab.Director) (first, last time.Time) {
	s.t.Helper()
	var times []time.Time
	for _, d := range directors {
		s.eventually(d.Name+" enters the stage "+stage, func() error {
			events := s.eventsSinceEdit(d)
			i := slices.IndexFunc(events, func(e eventlog.Event) bool { return e.Kind == "division" && e.NewValue == stage })
			if i < 0 {
				return fmt.Errorf("its events: %+v", events)
			}
			times = append(times, events[i].Time)
			return nil
		})
	}
	return slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare)
}

// eventsSinceEdit returns a director's events since the last edit. It fails the test if the
// share has closed.
func (s *editedServices) eventsSinceEdit(d *lab.Director) (all []eventlog.Event) {
	s.t.Helper()
	body, err := control.NewClient(s.socketPath(d, "saru")).Do(s.t.Context(), http.MethodGet, "/events", nil)
	if err != nil {
		s.t.Fatal(err)
	}
	defer body.Close()
	for lines := json.NewDecoder(body); lines.More(); {
		var e eventlog.Event
		switch err := lines.Decode(&e); {
		case err != nil:
			s.t.Fatal(err)
		case e.Time.Before(s.lastEditAt):
		case e.Kind == "closed" || e.Kind == eventlog.KindDivisionChange || e.Kind == eventlog.KindPacketFilter:
			s.t.Fatalf("%s: %s", d.Name, e.Text)
		default:
			all = append(all, e)
		}
	}
	return all
}

// assertLossesOnlyIn asserts that only the affected streams have lost datagrams, and for no
// longer than gap.
func (s *editedServices) assertLossesOnlyIn(concerned []uint16, gap time.Duration) {
	s.t.Helper()
	for _, port := range streamPorts {
		h, report := s.streams[port].awaitLosses(), s.t.Logf
		if h.Duplicated > 0 || h.Gap > gap || h.Lost > 0 && !slices.Contains(concerned, port) {
			report = s.t.Errorf
		}
		report("port %d: %+v", port, h)
	}
}
