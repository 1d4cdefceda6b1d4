package source

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/ipvs"
	"saru/ipvs/observer"
)

// ftracePollInterval is how often syncd checks whether ftrace is enabled again, without which
// the kernel does not run the BPF programs.
const ftracePollInterval = 250 * time.Millisecond

// bpfPrograms holds the BPF programs. They stay loaded while another source is in use, because
// syncd drops the capabilities to load them.
type bpfPrograms struct {
	// observer is nil unless the programs are loaded.
	observer *observer.Observer
	// listener is nil unless the programs are attached.
	listener *observer.Listener
	// loadErr is why the programs are not loaded.
	loadErr error
}

// loadPrograms loads the programs for a value of kernel.source, or notes why it cannot.
func loadPrograms(mode string) (p bpfPrograms) {
	if p.loadErr = checkPIDNamespace(mode); p.loadErr == nil {
		p.loadErr = ipvs.Load()
	}
	if p.loadErr == nil {
		p.observer, p.loadErr = observer.Open()
	}
	return p
}

// CheckBPF returns why syncd could not use BPF with this value of kernel.source, or nil. It
// may attach the programs for a moment.
func CheckBPF(mode string) error {
	p := loadPrograms(mode)
	return errors.Join(p.attach(), p.unload())
}

// checkUsable returns why the programs cannot run now, or nil.
func (p *bpfPrograms) checkUsable() error {
	if p.observer == nil {
		return p.loadErr
	}
	return observer.CheckFtrace()
}

// attach attaches the BPF programs to IPVS, unless they already are. From then on they queue
// events for p.listener.
func (p *bpfPrograms) attach() error {
	err := p.checkUsable()
	if err == nil && p.listener == nil {
		p.listener, err = p.observer.Listen()
	}
	return err
}

func (p *bpfPrograms) detach() (err error) {
	if p.listener != nil {
		err, p.listener = p.listener.Close(), nil
	}
	return err
}

func (p *bpfPrograms) unload() (err error) {
	if p.observer != nil {
		err, p.observer = errors.Join(p.detach(), p.observer.Close()), nil
	}
	return err
}

// awaitFtrace waits until ftrace is enabled, so that the kernel runs attached BPF programs. It
// reports false if ctx ended.
func awaitFtrace(ctx context.Context) bool {
	for task.Pause(ctx, ftracePollInterval) {
		if observer.CheckFtrace() == nil {
			return true
		}
	}
	return false
}

// hostPIDNamespaceInode is the inode of the first PID namespace (PROC_PID_INIT_INO in
// include/linux/proc_ns.h).
const hostPIDNamespaceInode = 0xEFFFFFFC

// errBPFUnsafeInContainer is the reason why "auto" avoids BPF in a PID namespace. When the
// namespace is killed, its init waits for syncd to exit (zap_pid_ns_processes). syncd's exit
// detaches the programs, and on Linux 6.1 detaching waits for that init
// (synchronize_rcu_tasks). ftrace's lock then stays taken until the host reboots.
var errBPFUnsafeInContainer = errors.New("syncd runs in a container, and killing that could deadlock the host's kernel; share the host's PID namespace")

// checkPIDNamespace returns errBPFUnsafeInContainer under "auto", in a PID namespace other
// than the host's.
func checkPIDNamespace(mode string) error {
	var ns unix.Stat_t
	if mode == NameAuto && unix.Stat("/proc/self/ns/pid", &ns) == nil && ns.Ino != hostPIDNamespaceInode {
		return errBPFUnsafeInContainer
	}
	return nil
}
