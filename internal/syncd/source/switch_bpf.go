package source

import (
	"context"
	"errors"

	"github.com/cilium/ebpf"

	"saru/internal/config"
	"saru/ipvs/observer"
)

// WithoutBPF explains why source = "bpf" cannot be used.
func WithoutBPF(err error) error {
	if errors.Is(err, observer.ErrUnavailable) {
		return config.NotReadyf("kernel.source = %q: %v; or use %q", SourceBPF, err, SourceAuto)
	}
	return err
}

// errStartedOnModule is why the tap follows a module that syncd started with. The module's
// users get no tracing programs into their kernel.
var errStartedOnModule = errors.New("syncd started with the kernel module, and loads BPF programs only at its start; load the module, or restart syncd")

func (s *Switch) useBPF() error {
	b, err := openBPF(s.log, &s.programs, s.tapConfig, s.mirror)
	if err == nil {
		s.change(&active{Kernel: b, bpf: b})
	}
	return err
}

// useStock opens the best source of a stock kernel: BPF, or else the tap. Beside the tap
// the programs stay loaded only if they wait for ftrace.
func (s *Switch) useStock() error {
	why := s.useBPF()
	if why == nil {
		return nil
	}
	if err := s.useTap(why); err != nil {
		return err
	}
	s.log.Warn("BPF is not the source", "why", why)
	if verifier, ok := errors.AsType[*ebpf.VerifierError](why); ok {
		s.log.Debug("the kernel's verifier refused the programs", "err", verifier)
	}
	if !errors.Is(why, observer.ErrStopped) {
		s.programs.missing = why
		if err := s.programs.unload(); err != nil {
			s.log.Warn("cannot unload the BPF programs", "err", err)
		}
	}
	return nil
}

// runBPF captures with BPF until ctx ends. Under "auto" it also ends when the module takes
// over, or the kernel stops the programs.
func (s *Switch) runBPF(ctx context.Context, b *bpfKernel, gap bool) error {
	s.log.Info("BPF programs are the source")
	s.ready()
	if gap {
		b.compare(errors.New("the source changed"))
	}
	return s.runStock(ctx, func(ctx context.Context) error {
		err := b.run(ctx, s.mode == SourceBPF)
		if errors.Is(err, observer.ErrStopped) {
			return errChooseAgain
		}
		return err
	})
}

// awaitBPF returns errChooseAgain when programs that waited for ftrace can run.
func (s *Switch) awaitBPF(ctx context.Context) error {
	if s.programs.observer != nil && awaitTracing(ctx) {
		return errChooseAgain
	}
	return nil
}
