package source

import (
	"context"
	"errors"
	"time"

	"saru/internal/task"
	"saru/ipvs"
	"saru/ipvs/observer"
)

// stoppedEvery is how often syncd looks whether stopped programs can run again.
const stoppedEvery = 250 * time.Millisecond

// programs are the BPF programs. They stay loaded while another source is in use, because
// syncd drops the capabilities to load them.
type programs struct {
	observer *observer.Observer // nil unless they are loaded
	listener *observer.Listener // nil unless they are attached
	missing  error              // why they are not loaded
}

// loadPrograms loads the programs for a value of kernel.source, or notes why it cannot.
func loadPrograms(mode string) (p programs) {
	if p.missing = avoidBPF(mode); p.missing == nil {
		p.missing = ipvs.Load()
	}
	if p.missing == nil {
		p.observer, p.missing = observer.Open()
	}
	return p
}

// CheckBPF says why syncd could not use BPF with this value of kernel.source. It may attach
// the programs for a moment.
func CheckBPF(mode string) error {
	p := loadPrograms(mode)
	return errors.Join(p.attach(), p.unload())
}

// usable says why the programs cannot run now.
func (p *programs) usable() error {
	if p.observer == nil {
		return p.missing
	}
	return observer.CheckFtrace()
}

// attach makes the programs queue events, unless they already do.
func (p *programs) attach() error {
	err := p.usable()
	if err == nil && p.listener == nil {
		p.listener, err = p.observer.Listen()
	}
	return err
}

func (p *programs) detach() (err error) {
	if p.listener != nil {
		err, p.listener = p.listener.Close(), nil
	}
	return err
}

func (p *programs) unload() (err error) {
	if p.observer != nil {
		err, p.observer = errors.Join(p.detach(), p.observer.Close()), nil
	}
	return err
}

// awaitTracing waits until the kernel runs attached programs. It reports false if ctx ended.
func awaitTracing(ctx context.Context) bool {
	for task.Pause(ctx, stoppedEvery) {
		if observer.CheckFtrace() == nil {
			return true
		}
	}
	return false
}
