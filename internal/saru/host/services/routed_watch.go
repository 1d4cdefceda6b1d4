package services

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// rulesPauseFactor is how many times longer than a reading of all real servers the pause after it
// lasts, so that a large table costs no more processor time than a small one.
const rulesPauseFactor = 200

// ReadRoutedServices reads all services and their real servers from IPVS.
func ReadRoutedServices() (all []RoutedService, err error) {
	var l Lister
	defer l.Close()
	services, err := l.listServices()
	if err != nil {
		return nil, err
	}
	for _, service := range services {
		dests, err := l.ListRealServers(service)
		if err != nil {
			return nil, err
		}
		v := RoutedService{Service: service}
		for _, d := range dests {
			v.HasUsableServer = v.HasUsableServer || d.Weight > 0
			if isUnderNAT(d) {
				v.addNATServer(d.Addr.Addr())
			}
		}
		all = append(all, v)
	}
	return all, nil
}

// ReadSloppyMode reads the sysctls of this network namespace. They are off until IPVS is loaded.
func ReadSloppyMode() SloppyMode {
	return SloppyMode{TCP: sysctl.IsOn(sysctl.IPVS + "sloppy_tcp"), SCTP: sysctl.IsOn(sysctl.IPVS + "sloppy_sctp")}
}

// WatchRoutedRules reports the services in IPVS that break a rule of mode routed, until ctx ends.
// It passes each reading to observe.
func WatchRoutedRules(ctx context.Context, log *slog.Logger, current func() *settings.Share, report func(context.Context, fault.Fault), observe func([]RoutedService)) error {
	return watchRoutedRules(ctx, log, ReadRoutedServices, current, report, observe)
}

func watchRoutedRules(ctx context.Context, log *slog.Logger, read func() ([]RoutedService, error),
	current func() *settings.Share, report func(context.Context, fault.Fault), observe func([]RoutedService),
) error {
	var last []fault.Fault
	var tookBefore time.Duration
	for pause := time.Duration(0); task.Pause(ctx, pause); {
		began := time.Now()
		all, err := read()
		took := time.Since(began)
		// One slow reading may only have waited for the processor, or for a lock of IPVS.
		pause = min(max(2*ReadInterval, rulesPauseFactor*min(took, tookBefore)), time.Minute)
		tookBefore = took
		if err != nil {
			// WatchReadiness reports an IPVS that cannot be read.
			log.Debug("cannot read the real servers in IPVS", "err", err)
			continue
		}
		observe(all)
		faults := CheckRoutedRules(current(), all, ReadSloppyMode())
		for _, f := range faults {
			if !slices.Contains(last, f) {
				report(ctx, f)
			}
		}
		last = faults
	}
	return nil
}
