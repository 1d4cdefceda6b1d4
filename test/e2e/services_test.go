package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/test/lab"
	"saru/test/need"
)

const (
	editedPort    = 8021 // of a UDP service that is edited
	bystanderPort = 8022 // of one that never is
)

// An edit of the virtual services requires another division.
type edit struct {
	what     string
	commands string   // of ipvsadm
	concerns []uint16 // the streams that may lose datagrams
}

var (
	allStreams = []uint16{editedPort, bystanderPort}

	persistence = []edit{
		{"make two services persistent", "-E -u EDITED -s rr -p 60; -E -t TALK -s rr -p 60", []uint16{editedPort}},
		{"end their persistence", "-E -u EDITED -s rr; -E -t TALK -s rr", []uint16{editedPort}},
	}
	everyEdit = append([]edit{
		{"add a persistent service", "-A -t VIP:443 -s rr -p 60 -M 255.255.255.0", nil},
		{"add FTP", "-A -t VIP:21 -s rr", nil},
		{"add SIP", "-A -u VIP:5060 -s rr -p 60 --pe sip", nil},
		{"delete all three", "-D -t VIP:443; -D -t VIP:21; -D -u VIP:5060", nil},
		{"add a service on all ports", "-A -u VIP:0 -s rr -p 60 -M 255.255.255.0", nil},
		{"delete it", "-D -u VIP:0", nil},
		{"add a persistent mark", "-A -f 7 -s rr -p 60 -M 255.255.255.0", nil},
		{"delete the mark", "-D -f 7", nil},
	}, persistence...)
)

// Services are added, edited and deleted on three directors under load. No share closes,
// no connection fails, and no datagram is accepted twice. A service loses datagrams only
// if its own division changes, for at most 100 ms of the guest's counted clock.
func TestServicesChange(t *testing.T) {
	need.Long(t)
	for _, c := range []struct {
		name, share string
		edits       []edit
	}{
		{"hash", "gather = 'none'", everyEdit},
		{"nat", "gather = 'none'\n" + insideShare, everyEdit},
		{"gathered", "", []edit{{"add SIP", "-A -u VIP:5060 -s rr -p 60 --pe sip", allStreams}}},
		{"block", "method = 'block'\nsense = 'src-port'", persistence[:1]},
		{"forward", "mode = 'forward'", persistence[:1]},
		{"auto", "mode = 'auto'", persistence[:1]},
		// Mode single follows services only under NAT, and divides them by address anyway.
		{"single", "mode = 'single'\nprefer = ['d1']\n" + insideShare, []edit{{"add a netmask", "-E -u EDITED -s rr -p 60 -M 255.255.255.0", nil}}},
	} {
		t.Run(c.name, func(t *testing.T) { newEditedSite(t, c.share, 0).undergo(c.edits, 100*time.Millisecond) })
	}
}

func TestServicesChangeOfAMark(t *testing.T) {
	need.Long(t)
	s := newEditedSite(t, "gather = 'none'", 7)
	s.undergo([]edit{{"make the mark persistent", "-E -f 7 -s rr -p 60", []uint16{editedPort}}}, 100*time.Millisecond)
}

// Under LVS-NAT replies reach the wrong director until the division knows their service. So a
// new service must be noticed at once. It translates to a port that is divided differently.
func TestServicesChangeForANewNATService(t *testing.T) {
	need.Long(t)
	s := newEditedSite(t, insideShare, 0)
	for port := range uint16(5) {
		port += 8030
		e := edit{what: "add a service", commands: fmt.Sprintf("-A -u VIP:%d -s rr", port)}
		for _, r := range s.lab.RealServers {
			e.commands += fmt.Sprintf("; -a -u VIP:%d -r %v:%d -m", port, r.Addr, editedPort)
		}
		s.apply(e)
		added := time.Now()
		m := s.stream(port)
		_, switched := s.reached("switched", s.lab.Directors...)
		h := m.check()
		t.Logf("port %d: switched after %v; %+v", port, switched.Sub(added).Round(time.Millisecond), h)
		// Most of that time the three directors load the division, on one processor.
		if switched.Sub(added) > 800*time.Millisecond || h.Doubled > 0 {
			t.Error("the switch was late, or datagrams were accepted twice")
		}
		s.harmless(nil, 0)
		s.changeEnds()
	}
}

// undergo makes the edits while connections are opened. Each may take as long as gap.
func (s *editedSite) undergo(edits []edit, gap time.Duration) {
	// A standby may switch without the stage "both".
	holders := slices.DeleteFunc(s.serving(), func(d *lab.Director) bool { return s.status(d).Share.Buckets == 0 })
	o := s.opener(s.lab.Clients[0], newcomersRate/10)
	for _, e := range edits {
		s.apply(e)
		_, switched := s.reached("switched", s.lab.Directors...)
		widened, _ := s.reached("both", holders...)
		s.t.Logf("%s: two divisions ruled for %v", e.what, switched.Sub(widened).Round(time.Millisecond))
		if switched.Sub(widened) > gap {
			s.t.Errorf("that is longer than %v", gap)
		}
		s.flows.allAnswered(e.what)
		s.harmless(e.concerns, gap)
	}
	s.flows.goOn("while the old division lingers")
	o.finish()
	o.noneFailed()
	if o.read().last.Done == 0 {
		s.t.Error("no connection was opened")
	}
	s.flows.allAnswered("at the end")
	s.harmless(nil, 0)
}

// A director loses its power while two divisions rule. The others finish the change when its
// lease has ended.
func TestServicesChangeAtAPowerCut(t *testing.T) {
	need.Long(t)
	s := newEditedSite(t, "", 0)
	victim := s.lab.Directors[2]
	if err := victim.Netem(0, 300*time.Millisecond); err != nil { // draws the change out
		t.Fatal(err)
	}
	s.apply(persistence[0])
	s.reached("both", s.lab.Directors[0])
	cut := time.Now()
	s.powerCut(victim)
	if _, switched := s.reached("switched", s.serving()...); switched.Before(cut) {
		t.Error("the change had ended before the power cut")
	}
	s.harmless(allStreams, lease+lease/4)
	s.flows.allAnswered("after the power cut")
}

// gatherClients adds a persistent mark with a netmask, which moves all clients to one director.
// It returns once the old division no longer lingers.
func (s *site) gatherClients(protocol string, port int) {
	s.t.Helper()
	owners := func() int {
		all := map[*lab.Director]bool{}
		for _, client := range s.lab.Clients {
			d, _ := s.owner(fmt.Sprintf("%s %v:40000 %v:%d", protocol, client.Addr, s.lab.Topology.VIP, port))
			all[d] = true
		}
		return len(all)
	}
	before, e := owners(), editedSite{site: s}
	e.apply(edit{what: "add a mark", commands: "-A -f 7 -s rr -p 60 -M 255.255.255.0"})
	e.reached("switched", s.lab.Directors...)
	s.changeEnds()
	s.t.Logf("the clients had %d directors", before) // by chance that may be one
	if after := owners(); after != 1 {
		s.t.Errorf("the clients have %d directors, want one", after)
	}
}

// changeEnds waits until no old division lingers.
func (s *site) changeEnds() {
	s.t.Helper()
	s.eventually("the change ends", func() error {
		if slices.ContainsFunc(s.lab.Directors, func(d *lab.Director) bool { return s.status(d).Share.Changing }) {
			return errors.New("a division lingers")
		}
		return nil
	})
}

// An editedSite has long connections and two streams.
type editedSite struct {
	*site
	flows   *talks
	streams map[uint16]*stream
	edited  time.Time // last
}

// newEditedSite starts a site. Unless mark is 0, the edited service is that firewall mark's.
func newEditedSite(t *testing.T, share string, mark int) *editedSite {
	topology := lab.Topology{Name: "edits", Directors: 3, RealServers: 2, Clients: 2, NoFlood: strings.Contains(share, "mode")}
	forward := lab.Gate
	if strings.Contains(share, insideShare) {
		topology.Gateway, forward = inside, lab.Masq
	}
	topology.Services = []lab.Service{
		{Proto: "tcp", Port: talkPort, Forward: forward},
		{Proto: "udp", Port: editedPort, Forward: forward, Mark: mark},
		{Proto: "udp", Port: bystanderPort, Forward: forward},
	}
	s := &editedSite{site: newSite(t, topology, setup{share: share, modules: []string{"ip_vs_pe_sip"}}), streams: map[uint16]*stream{}}
	s.serveEcho(talkPort)
	if strings.Contains(share, "single") {
		s.ownedBy(s.lab.Directors[0])
	} else {
		s.whole()
	}
	s.flows = s.talks()
	for _, client := range s.lab.Clients {
		s.flows.begin(client, 8)
	}
	for _, port := range allStreams {
		s.serveUDP(port, func(_ string, datagram []byte) []byte { return datagram })
		s.streams[port] = s.stream(port)
	}
	s.flows.allAnswered("before the edits")
	for _, m := range s.streams {
		m.check()
	}
	return s
}

// apply makes an edit on one director after another.
func (s *editedSite) apply(e edit) {
	s.t.Helper()
	vip := s.lab.Topology.VIP
	script := strings.NewReplacer(
		"; ", "\n", "VIP", vip.String(), "EDITED", fmt.Sprint(vip, ":", editedPort), "TALK", fmt.Sprint(vip, ":", talkPort),
	).Replace(e.commands + "\n")
	s.edited = time.Now()
	for _, d := range s.lab.Directors {
		if out, err := d.RunWith(s.t.Context(), lab.Options{Stdin: []byte(script)}, "ipvsadm", "-R"); err != nil {
			s.t.Fatalf("%s: %v: %s", e.what, err, out)
		}
	}
}

// reached waits until directors have entered a stage since the last edit, and returns when
// the first and the last did.
func (s *editedSite) reached(stage string, directors ...*lab.Director) (first, last time.Time) {
	s.t.Helper()
	var times []time.Time
	for _, d := range directors {
		s.eventually(d.Name+" enters the stage "+stage, func() error {
			events := s.events(d)
			i := slices.IndexFunc(events, func(e eventlog.Event) bool { return e.Kind == "division" && e.Is == stage })
			if i < 0 {
				return fmt.Errorf("its events: %+v", events)
			}
			times = append(times, events[i].Time)
			return nil
		})
	}
	return slices.MinFunc(times, time.Time.Compare), slices.MaxFunc(times, time.Time.Compare)
}

// events returns a director's events since the last edit. None may say that it has closed.
func (s *editedSite) events(d *lab.Director) (all []eventlog.Event) {
	s.t.Helper()
	body, err := control.NewClient(s.socket(d, "saru")).Do(s.t.Context(), http.MethodGet, "/events", nil)
	if err != nil {
		s.t.Fatal(err)
	}
	defer body.Close()
	for lines := json.NewDecoder(body); lines.More(); {
		var e eventlog.Event
		switch err := lines.Decode(&e); {
		case err != nil:
			s.t.Fatal(err)
		case e.Time.Before(s.edited):
		case e.Kind == "closed" || e.Kind == eventlog.Redivide || e.Kind == eventlog.Filter:
			s.t.Fatalf("%s: %s", d.Name, e.Text)
		default:
			all = append(all, e)
		}
	}
	return all
}

// harmless asserts that only the streams concerned have lost datagrams, within one gap.
func (s *editedSite) harmless(concerned []uint16, gap time.Duration) {
	s.t.Helper()
	for _, port := range allStreams {
		h, report := s.streams[port].check(), s.t.Logf
		if h.Doubled > 0 || h.Gap > gap || h.Lost > 0 && !slices.Contains(concerned, port) {
			report = s.t.Errorf
		}
		report("port %d: %+v", port, h)
	}
}
