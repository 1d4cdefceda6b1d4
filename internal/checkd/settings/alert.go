package settings

import (
	"net/netip"
	"time"

	"saru/health"
)

// The events that an alert can be sent on.
const (
	// OnDown and OnUp are the events of a real server.
	OnDown = "down"
	OnUp   = "up"
	// OnServiceDown and OnServiceUp are the loss and the return of a service's quorum.
	OnServiceDown = "service_down"
	OnServiceUp   = "service_up"
	// OnStart, OnStop and OnReload are the events of checkd itself.
	OnStart  = "start"
	OnStop   = "stop"
	OnReload = "reload"
)

// An AlertRule is a validated Alert. It has either Mail or Command.
type AlertRule struct {
	Mail             []string
	Command          []string
	Convention, User string
	// File is the file that has the rule. It is the argument of ldirectord's callback.
	File string `json:"-"`

	On []string
	// Services is nil if the rule applies to all services.
	Services []health.ServiceID
	// Server is zero if the rule applies to all servers. Port 0 stands for all ports.
	Server netip.AddrPort

	// After is the delay of the first alert. Every is the time between reminders, or 0 for
	// none.
	After, Every time.Duration
	// Limit is the number of alerts for one outage, or 0 for any number.
	Limit int
}

func (b *builder) addAlert(f *Alert, services []health.ServiceID) {
	a := AlertRule{
		Mail: f.Mail, File: f.Start.File, User: f.User, On: f.On, Services: services, Limit: int(f.Limit),
		Convention: b.validateChoice(&f.Origin, "convention", f.Convention, health.Mon, health.Ldirectord, health.Keepalived),
		After:      b.validateDuration(&f.Origin, "after", f.After, 0),
		Every:      b.validateDuration(&f.Origin, "every", f.Every, 0),
	}
	if (f.Run == "") == (len(f.Mail) == 0) {
		b.Errorf(f.Start, "an alert needs either mail or run")
	} else if f.Run != "" {
		var err error
		a.Command, err = health.SplitCommand(f.Run)
		b.succeeded(f.At("run"), err)
	}
	for i, to := range f.Mail {
		if !isMailbox(to) {
			b.Errorf(f.elementAt("mail", i), "%q is not a mail address", to)
		}
	}
	for _, event := range f.On {
		b.validateChoice(&f.Origin, "on", event, OnDown, OnUp, OnServiceDown, OnServiceUp, OnStart, OnStop, OnReload)
	}
	if len(f.On) == 0 {
		a.On = []string{OnDown, OnUp, OnServiceDown, OnServiceUp}
	}
	if at := f.At("server"); f.Server != "" {
		addrs, err := b.parseAddresses(f.Server, len(services) > 0 && services[0].IPv6, at)
		if len(addrs) == 1 {
			a.Server = addrs[0]
		} else if b.succeeded(at, err) {
			b.Errorf(at, "server = %q: name one server", f.Server)
		}
	}
	b.out.Alerts = append(b.out.Alerts, a)
}
