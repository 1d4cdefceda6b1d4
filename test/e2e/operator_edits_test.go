package e2e

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/test/lab"
)

// A tableEdit removes a part of one director's IPVS table for a while.
type tableEdit struct {
	port   uint16 // If this is not 0, only that service is removed.
	server string // If this is not empty, only that real server is removed, from all services.
	brief  bool   // The part is restored at once.
}

// restoredWithin is how long syncd may take to put the entries back after an edit.
const restoredWithin = 5 * time.Second

// excuses reports whether a flow may end or change its server if it sends to the edited
// director during the edit, or within restoredWithin after it. These are all the exceptions.
//
// Besides, IPVS may refuse single datagrams and new connections during an edit. Those end no flow.
func (e tableEdit) excuses(f *flow, withSaru, expireNodest bool) bool {
	flush := e.port == 0 && e.server == ""
	switch {
	case !flush && e.port != f.port && e.server != f.server:
		return false
	case flush && withSaru && !e.brief:
		return false // The share moves to another director.
	case f.flowKind == persistentClient:
		return true // IPVS gives a client a new server whenever its own is missing (ip_vs_check_template).
	case f.flowKind == udpFlow:
		return expireNodest // The operator has asked IPVS to schedule such flows again.
	case withSaru:
		// The operator has asked for these resets, and saru moves no share for a single service or
		// server. It only delays the resets.
		return expireNodest && !e.brief
	}
	// Without saru nothing holds resets back. Without services IPVS leaves all packets to the host.
	return expireNodest || flush
}

// excuseFlows excuses the flows that an edit of d may harm. The function that it returns must be
// called when the edit is over.
func (o *operator) excuseFlows(d *lab.Director, e tableEdit) (over func()) {
	var excused []*flow
	o.flows.each(func(f *flow) {
		if e.excuses(f, o.withSaru, o.expireNodest) {
			excused = append(excused, f)
		}
	})
	excused = slices.DeleteFunc(excused, func(f *flow) bool {
		if !o.withSaru {
			return o.active != d
		}
		owner, _ := o.owner(fmt.Sprint(f.proto(), " ", f.from, " ", f.to))
		return owner != d
	})
	excuseFor := func(d time.Duration) {
		o.flows.each(func(f *flow) {
			if slices.Contains(excused, f) {
				f.excusedUntil = time.Now().Add(d)
			}
		})
	}
	excuseFor(time.Hour)
	return func() {
		excuseFor(restoredWithin)
		o.pause(0)
	}
}

func (o *operator) flushTable(d *lab.Director) {
	o.editTable(d, tableEdit{}, "flush the table", "-C")
}

func (o *operator) deleteService(d *lab.Director) {
	v := choose(o, nameServices...)
	o.editTable(d, tableEdit{port: v.Port}, fmt.Sprint("delete service ", v.Port), "-D "+o.serviceFlag(v))
}

func (o *operator) deleteServer(d *lab.Director) {
	r := choose(o, o.lab.RealServers...)
	var commands []string
	for _, v := range nameServices {
		commands = append(commands, fmt.Sprintf("-d %s -r %v:%d", o.serviceFlag(v), r.Addr, v.Port))
	}
	o.editTable(d, tableEdit{server: r.Name}, "delete "+r.Name, commands...)
}

func (o *operator) serviceFlag(v lab.Service) string {
	return fmt.Sprintf("-%c %v:%d", v.Proto[0], o.lab.Topology.VIP, v.Port)
}

// editTable runs commands of ipvsadm while checkd is stopped. Then ipvsadm or checkd restores the table.
func (o *operator) editTable(d *lab.Director, e tableEdit, what string, commands ...string) {
	lasts, byCheckd := choose(o, 0, 0, 3*time.Second, 20*time.Second), choose(o, false, true)
	e.brief = lasts == 0
	o.stopDaemon(d, "checkd")
	saved := o.listTable(d)
	defer o.excuseFlows(d, e)()
	o.note("%s on %s for %v", what, d, lasts)
	o.loadTable(d, commands)
	o.pause(lasts)
	if byCheckd {
		o.note("checkd restores the table")
	} else {
		o.note("ipvsadm restores the table")
		left := o.listTable(d)
		o.loadTable(d, slices.DeleteFunc(slices.Clone(saved), func(line string) bool { return slices.Contains(left, line) }))
	}
	o.startOne(d, "checkd")
	o.eventually("the table is restored", func() error {
		if now := o.listTable(d); len(now) != len(saved) {
			return fmt.Errorf("%s has %q", d, now)
		}
		return nil
	})
}

// reloadIPVS does to one director what a reload of ip_vs does: its services and all its entries
// vanish while syncd is stopped. The module itself must stay, because all directors share one kernel.
func (o *operator) reloadIPVS(d *lab.Director) {
	if !o.withSaru {
		o.withdraw(d)
	}
	o.note("reload ip_vs on %s", d)
	o.stopDaemon(d, "checkd")
	o.stopDaemon(d, "syncd")
	o.setExpireNodest(d, true)
	o.loadTable(d, []string{"-C"})
	o.pause(3 * time.Second)
	o.setExpireNodest(d, o.expireNodest)
	o.startOne(d, "syncd")
	o.startOne(d, "checkd")
}

func (o *operator) listTable(d *lab.Director) []string {
	return strings.FieldsFunc(o.on(d.Node, "ipvsadm", "-Sn"), func(r rune) bool { return r == '\n' })
}

func (o *operator) loadTable(d *lab.Director, commands []string) {
	_, err := d.RunWith(o.t.Context(), lab.Options{Stdin: []byte(strings.Join(commands, "\n") + "\n")}, "ipvsadm", "-R")
	o.check(err)
}
