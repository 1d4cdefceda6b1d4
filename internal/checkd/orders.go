package checkd

import (
	"cmp"
	"slices"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/settings"
)

// listOperatorOrders lists the drains and forced verdicts in force, the oldest first.
func (d *daemon) listOperatorOrders() (all []api.OperatorOrder) {
	services := d.reloader.activeConfig.Load().Services
	for _, o := range d.node.OrdersInForce() {
		v := api.OperatorOrder{Command: o.Topic + " " + o.Value, Since: o.Since}
		switch o.Value {
		case "yes":
			v.Command = "drain"
		case "no":
			v.Command = "enable"
		}
		if o.Selector.Server.IsValid() {
			v.Server = settings.FormatServer(o.Selector.Server)
		}
		if o.Selector.Service != allServices {
			v.Service = o.Selector.Service.Label()
		}
		v.MatchesNoServer = true
		for i := 0; i < len(services) && v.MatchesNoServer; i++ {
			v.MatchesNoServer = !serverSelection{o.Selector}.selectsPartOf(&services[i])
		}
		if !v.MatchesNoServer || o.Value != "no" {
			all = append(all, v)
		}
	}
	slices.SortFunc(all, func(a, b api.OperatorOrder) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Server, b.Server), cmp.Compare(a.Service, b.Service))
	})
	return all
}

// appendServersNamedByOrders returns the services, plus a made-up service with the server of
// each drain or forced verdict. An order may outlast its server or its service in the
// configuration, and "checkd enable" must still find it.
func (d *daemon) appendServersNamedByOrders(services []health.Service) []health.Service {
	all := slices.Clone(services)
	for _, o := range d.node.OrdersInForce() {
		if o.Value == "no" {
			continue
		}
		s := health.Service{Virtual: health.Virtual{ID: o.Selector.Service}}
		if i := slices.IndexFunc(services, func(configured health.Service) bool { return configured.ID == s.ID }); i >= 0 {
			s.Name = services[i].Name
		}
		if o.Selector.Server.IsValid() {
			s.Servers = []health.Server{{Real: health.Real{Addr: o.Selector.Server}}}
		}
		all = append(all, s)
	}
	return all
}
