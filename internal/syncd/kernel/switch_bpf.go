package kernel

import (
	"context"
	"errors"

	"saru/internal/config"
	"saru/ipvs/observer"
)

// WithoutBPF explains why source = "bpf" cannot be used.
func WithoutBPF(err error) error {
	if errors.Is(err, observer.ErrUnavailable) {
		return config.Late("kernel.source = %q: %v; or use %q", SourceBPF, err, SourceAuto)
	}
	return err
}

func (s *Switch) useBPF() error {
	b, err := openBPF(s.log, s.tapConfig, s.mirror)
	if err == nil {
		s.change(&active{Kernel: b, bpf: b})
	}
	return err
}

// giveUpBPF records why "auto" does without BPF. That lasts until a restart, because syncd
// drops the capabilities to load programs.
func (s *Switch) giveUpBPF(why error) {
	s.log.Warn("BPF is not the source", "why", why)
	s.noBPF.Store(new("source \"bpf\" is not used: " + why.Error()))
}

// runBPF captures with BPF until ctx ends. If the kernel stops the programs, "auto" switches
// to the next Kernel.
func (s *Switch) runBPF(ctx context.Context, b *bpfKernel) error {
	s.log.Info("BPF programs are the source")
	s.ready()
	err := b.run(ctx, s.mode == SourceBPF)
	if !errors.Is(err, observer.ErrUnavailable) {
		return err
	}
	s.giveUpBPF(err)
	s.useNothing(err.Error())
	if err := b.close(); err != nil { // first, because there can be only one tap
		return err
	}
	if s.useModule() != nil {
		return s.withoutModule()
	}
	return nil
}
