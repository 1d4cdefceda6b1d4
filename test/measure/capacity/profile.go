package capacity

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// A profiler is perf in the guest, which samples the processor only while it is enabled. The
// methods of a nil profiler do nothing.
type profiler struct {
	cmd           *exec.Cmd
	commands, ack *os.File
	data          string
}

// startProfiler must precede the daemons: the clock leaps while perf is read from the host.
func startProfiler(ctx context.Context, dir string) (*profiler, error) {
	if err := os.WriteFile("/proc/sys/net/core/bpf_jit_kallsyms", []byte("1"), 0o644); err != nil {
		return nil, err
	}
	theirCommands, commands, errCommands := os.Pipe()
	ack, theirAck, errAck := os.Pipe()
	if err := errors.Join(errCommands, errAck); err != nil {
		return nil, err
	}
	p := &profiler{commands: commands, ack: ack, data: filepath.Join(dir, "perf.data")}
	p.cmd = exec.CommandContext(ctx, "perf", "record", "--quiet", "--all-cpus", "--event", "cpu-clock", "--count", "97003", "--mmap-pages", "4096",
		"--no-buildid", "--synth", "no", "--no-bpf-event", "--delay", "-1", "--control", "fd:3,4", "--output", p.data)
	p.cmd.ExtraFiles, p.cmd.Stderr = []*os.File{theirCommands, theirAck}, os.Stderr
	err := p.cmd.Start()
	if err := errors.Join(err, theirCommands.Close(), theirAck.Close()); err != nil {
		return nil, fmt.Errorf("%w; the package linux-perf has perf", err)
	}
	return p, p.send("ping")
}

func (p *profiler) enable() error  { return p.send("enable") }
func (p *profiler) disable() error { return p.send("disable") }

func (p *profiler) send(command string) error {
	if p == nil {
		return nil
	}
	_, err := fmt.Fprintln(p.commands, command)
	if err == nil {
		_, err = p.ack.Read(make([]byte, 16))
	}
	if err != nil {
		return fmt.Errorf("perf: %s: %w", command, err)
	}
	return nil
}

// save ends perf, and writes its samples and the kernel's symbols to files that begin with
// prefix. The daemons must still run, since their BPF programs are among the symbols.
func (p *profiler) save(prefix string) error {
	if p == nil {
		return nil
	}
	if err := errors.Join(p.send("stop"), p.cmd.Wait()); err != nil {
		return err
	}
	// Both are read before the first write, during which the clock leaps.
	symbols, errSymbols := os.ReadFile("/proc/kallsyms")
	data, errData := os.ReadFile(p.data)
	return errors.Join(errSymbols, errData, os.WriteFile(prefix+".kallsyms", symbols, 0o644), os.WriteFile(prefix+".perf", data, 0o644))
}

func (p *profiler) kill() {
	// Both fail if save has ended perf.
	_, _ = p.cmd.Process.Kill(), p.cmd.Wait()
	p.commands.Close()
	p.ack.Close()
}

// ReportProfile turns the files that a guest saved under prefix into a list of functions, and
// returns the list's path.
func ReportProfile(ctx context.Context, prefix string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	text, err := exec.CommandContext(ctx, "perf", "report", "--stdio", "--force", "--input", prefix+".perf", "--kallsyms", prefix+".kallsyms",
		"--sort", "comm,symbol", "--show-nr-samples").Output()
	if err != nil {
		return "", fmt.Errorf("perf report of %s.perf: %w", prefix, err)
	}
	return prefix + ".profile.txt", os.WriteFile(prefix+".profile.txt", text, 0o644)
}
