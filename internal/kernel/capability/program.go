package capability

import "github.com/cilium/ebpf"

// LoadProgram loads a BPF program under the stricter rules that apply to saru.service. So a program
// that works for root, as in the tests, also works under systemd.
func LoadProgram(spec *ebpf.ProgramSpec) (program *ebpf.Program, err error) {
	err = RunWithoutPerfmon(func() error {
		program, err = ebpf.NewProgram(spec)
		return err
	})
	return program, err
}
