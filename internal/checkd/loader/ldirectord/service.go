package ldirectord

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	"saru/internal/checkd/settings"
	"saru/internal/config"
)

var forwardMethods = map[string]string{"gate": "dr", "masq": "nat", "ipip": "tun"}

func (r *reader) readService(v *virtual) {
	s := &settings.Service{
		Origin:     settings.Origin{Start: v.head.at},
		Name:       strings.Trim(v.directives["servicename"].value+": "+v.directives["comment"].value, ": "),
		IPv6:       v.head.name == "virtual6",
		Scheduler:  cmp.Or(v.directives["scheduler"].value, "wrr"),
		Flags:      splitList(v.directives["schedflags"].value),
		Persistent: config.Duration(r.readSeconds(v.directives["persistent"], 0)),
		Netmask:    v.directives["netmask"].value,
		FailOpen:   new(false),
		Alerts:     r.readAlerts(v),
	}
	for name, key := range map[string]string{"scheduler": "scheduler", "schedflags": "flags", "persistent": "persistent", "netmask": "netmask"} {
		if d, ok := v.directives[name]; ok {
			s.Record(key, d.at)
		}
	}
	port := r.readListen(v, s)
	if r.isYes(v.directives["ops"]) {
		if s.OnePacket = s.Protocol == "udp"; !s.OnePacket {
			r.Remarkf(v.directives["ops"].at, "ops has no effect without protocol=udp")
		}
	}
	quiescent := r.inherited(v, "quiescent")
	if quiescent.value == "" {
		r.Remarkf(settings.Place{File: v.head.at.File}, "quiescent defaults to no, as in ldirectord; its manual says yes")
	}
	quiesce := r.isYes(quiescent)

	c := r.newCheckBuilder(v, port, s.Protocol)
	for _, d := range v.reals {
		server, e, ok := r.readRealServer(d, dialogue{v.directives["request"].value, v.directives["receive"].value})
		if !ok || c.checktype == "off" {
			continue
		}
		if !quiesce && server.Forward == "nat" {
			r.Remarkf(cmp.Or(quiescent, v.head).at, "a failed masq server gets weight 0 and is not deleted, despite quiescent=no")
		}
		server.Quiesce, server.Checks = quiesce, c.checksFor(server.Address, e)
		s.AddServer(d.at, server)
	}
	r.readFallback(v, s)
	r.file.Services = append(r.file.Services, s)
}

// readListen sets the address or the mark of s, and returns its port.
func (r *reader) readListen(v *virtual, s *settings.Service) uint16 {
	address, rest := r.cutAddress(v.head)
	if rest != "" {
		r.Remarkf(v.head.at, "the text after the address is ignored")
	}
	if mark, err := strconv.ParseUint(address, 10, 32); err == nil {
		r.readChoice(v.directives["protocol"], "fwm")
		s.Marks = settings.Marks{uint32(mark)}
		return 0
	}
	// Build reports a bad port.
	_, port, err := settings.SplitPort(address)
	if err == nil && port == 0 && !strings.HasSuffix(address, ":0") && s.Persistent > 0 {
		r.Errorf(v.head.at, "%s has no port; add one, or :0 for all ports", address)
	}
	usual := "tcp"
	if port == 53 {
		usual = "udp"
	}
	s.Listen, s.Protocol = settings.List{address}, cmp.Or(r.readChoice(v.directives["protocol"], "tcp", "udp"), usual)
	return port
}

var doubledColon = regexp.MustCompile(`^([^:\[]*\.[^:]*)::([\w-]+)$`)

// cutAddress splits off the first word of d.
func (r *reader) cutAddress(d directive) (address, rest string) {
	address = d.value
	if i := strings.IndexFunc(address, settings.IsBlank); i >= 0 {
		address, rest = address[:i], strings.TrimFunc(address[i:], settings.IsBlank)
	}
	if strings.Contains(address, "::") && doubledColon.MatchString(address) {
		r.Remarkf(d.at, `"::" before the port is read as ":"; ldirectord misreads it`)
		address = strings.Replace(address, "::", ":", 1)
	}
	return address, rest
}

func (r *reader) readMethod(d directive, word string) (string, bool) {
	forward, ok := forwardMethods[strings.ToLower(word)]
	if !ok {
		r.Errorf(d.at, "%s: write gate, masq or ipip after the address", d.name)
	}
	return forward, ok
}

var dialoguePattern = regexp.MustCompile(`"(.*)"\s*[,\s]\s*"(.*)"`)

// readRealServer parses: ADDRESS gate|masq|ipip [WEIGHT] ["REQUEST", "RECEIVE"] [l:N] [u:N].
func (r *reader) readRealServer(d directive, e dialogue) (_ settings.Server, _ dialogue, ok bool) {
	address, rest := r.cutAddress(d)
	s := settings.Server{Address: address, Weight: 1}
	if host, _, _ := strings.Cut(address, ":"); strings.Contains(host, "_") {
		r.Remarkf(d.at, `a name with "_" is read whole; ldirectord reads only its end`)
	}
	if m := dialoguePattern.FindStringSubmatch(rest); m != nil {
		e, rest = dialogue{m[1], m[2]}, strings.Replace(rest, m[0], " ", 1)
	}
	words := strings.FieldsFunc(rest, settings.IsBlank)
	if len(words) == 0 {
		words = []string{""}
	}
	if s.Forward, ok = r.readMethod(d, words[0]); !ok {
		return s, e, false
	}
	for i, word := range words[1:] {
		to, number := &s.Weight, word
		if n, is := strings.CutPrefix(word, "l:"); is {
			to, number = &s.Lower, n
		} else if n, is := strings.CutPrefix(word, "u:"); is {
			to, number = &s.Upper, n
		}
		var err error
		if *to, err = settings.ParseCount(number); err != nil || to == &s.Weight && i > 0 {
			r.Errorf(d.at, `unexpected %q; write %s=ADDRESS METHOD [WEIGHT] ["REQUEST", "RECEIVE"] [l:N] [u:N]`, word, d.name)
			return s, e, false
		}
	}
	return s, e, true
}

func (r *reader) readFallback(v *virtual, s *settings.Service) {
	global := r.global["fallback"]
	if s.IPv6 {
		global = r.global["fallback6"]
	}
	d := cmp.Or(v.directives["fallback"], v.directives["fallback6"], global)
	if d.value == "" {
		return
	}
	address, rest := r.cutAddress(d)
	if forward, ok := r.readMethod(d, cmp.Or(rest, "gate")); ok {
		s.SetFallback(d.at, address, forward)
	}
}
