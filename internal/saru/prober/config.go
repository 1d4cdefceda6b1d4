package prober

import (
	"context"
	"log/slog"

	"saru/internal/eventlog"
	"saru/internal/gossip"
	"saru/internal/saru/fault"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition/nft"
)

// A Engine is a Monitor's view of the cluster. *engine.Engine is one.
type Engine interface {
	Holdings(ctx context.Context) (all []membership.Holding, macs map[string][6]byte, unflooded bool, err error)
	SetFault(ctx context.Context, f fault.Fault)
	IsTrialCostly(ctx context.Context) (bool, error)
	CountDrops(ctx context.Context, why error, n uint64)
}

// A Config connects a Monitor to the rest of the director.
type Config struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	Engine   Engine
	Gossip   *gossip.Node
	Settings func() *settings.Share             // with the share's current division
	Services func() ([]services.Virtual, error) // in IPVS
	Stats    func() (nft.Stats, error)          // of the share's filter
	Diagnose func(context.Context) Diagnosis    // called only while probes fail
	PinOwner func(context.Context) error        // in mode single, prevents a failback to this director
}
