package usersync_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/ipvs/usersync"
)

// The tests of this file try to break the module. A grave error makes the guest's kernel
// panic, which fails the run. kernelErrors finds the lesser ones.

// kernelErrors returns the lines of the kernel's log that report a bug. A call trace alone
// does not count, since a failed allocation prints one too.
func kernelErrors(t testing.TB) string {
	t.Helper()
	out, err := exec.Command("dmesg").CombinedOutput()
	must(t, err)
	bad := regexp.MustCompile(`BUG|WARNING|Oops|general protection fault|INFO: (task|rcu|trying)|refcount_t|suspicious|was changed by somebody else|request for already hashed`)
	var lines []string
	for line := range strings.Lines(string(out)) {
		if bad.MatchString(line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "")
}

func checkKernelHealth(t testing.TB) {
	t.Helper()
	if log := kernelErrors(t); log != "" {
		t.Errorf("the kernel says\n%s", log)
	}
	if objects := leakReport(t); objects != "" {
		t.Errorf("leaked, the kernel says:\n%s", objects)
	}
}

func TestMalformedRequestsAreRefused(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	newSite(t)
	cl := dialModule(t)
	good := usersync.ChangeAttrs(&makeChanges(1)[0])
	u32 := func(v uint32) []byte { return binary.NativeEndian.AppendUint32(nil, v) }
	var many []byte
	for range usersync.MaxConns + 1 {
		many = append(many, good...)
	}
	// Numbers as in ip_vs_user_sync.h.
	const get, create, del, stats, events = 1, 2, 3, 4, 5
	for _, c := range []struct {
		name  string
		flags uint16
		cmd   uint8
		attrs []byte
		want  error
	}{
		{"nothing to create", 0, create, nil, unix.EINVAL},
		{"nothing to get", 0, get, nil, unix.EINVAL},
		{"too many", 0, create, many, unix.E2BIG},
		{"unknown command", 0, 77, nil, unix.EOPNOTSUPP},
		{"a notification's number", 0, events, nil, unix.EOPNOTSUPP},
		{"an attribute that is only reported", 0, create, usersync.AppendRaw(good, 4, u32(1)...), unix.EINVAL},
		{"an attribute of a newer version", 0, create, usersync.AppendRaw(good, 100, u32(1)...), unix.EINVAL},
		{"its like in a connection", 0, create, usersync.AppendNested(usersync.ChangeAttrs(&makeChanges(1)[0]), usersync.AppendRaw(nil, 100, u32(1)...)), unix.EINVAL},
		{"a reported one in a connection", 0, create, usersync.AppendNested(usersync.ChangeAttrs(&makeChanges(1)[0]), usersync.AppendRaw(nil, 21, make([]byte, 8)...)), unix.EINVAL},
		{"a connection that is no nest", 0, create, usersync.AppendRaw(nil, 2, u32(1)...), unix.EINVAL},
		{"a short number", 0, create, usersync.AppendNested(usersync.ChangeAttrs(&makeChanges(1)[0]), usersync.AppendRaw(nil, 12, 1)), unix.EINVAL},
		{"a short address", 0, create, usersync.AppendNested(usersync.ChangeAttrs(&makeChanges(1)[0]), usersync.AppendRaw(nil, 3, 1)), unix.ERANGE},
		{"rubbish behind", 0, create, append(usersync.ChangeAttrs(&makeChanges(1)[0]), 9, 9, 9, 9), unix.EINVAL},
		{"attributes where none belong", 0, stats, usersync.AppendRaw(nil, 4, u32(1)...), unix.EINVAL},
		{"dump of what has no dump", unix.NLM_F_DUMP, create, nil, unix.EOPNOTSUPP},
		{"filter with a state", unix.NLM_F_DUMP, get, good, unix.EINVAL},
		{"created in the end", 0, create, usersync.ChangeAttrs(&makeChanges(1)[0]), nil},
	} {
		if err := cl.Send(c.flags, c.cmd, c.attrs); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
	st, err := cl.Stats()
	must(t, err)
	if st.Connections != 1 {
		t.Errorf("%d entries, one was asked for rightly", st.Connections)
	}
	checkKernelHealth(t)
}

// Valid requests with random corruptions must not harm the kernel.
func TestCorruptedRequestsDoNotHarmKernel(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	newSite(t)
	cl := dialModule(t)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	counts := map[string]int{}
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); {
		ch := makeChanges(300)[rng.IntN(300)]
		if rng.IntN(4) == 0 {
			ch.Template, ch.State = true, uint16(rng.IntN(3))
			ch.Client = netip.AddrPortFrom(ch.Client.Addr(), 0)
		}
		if rng.IntN(4) == 0 {
			ch.PEName, ch.PEData = "sip", make([]byte, 1+rng.IntN(255))
		}
		attrs := usersync.ChangeAttrs(&ch)
		for range rng.IntN(4) {
			switch rng.IntN(4) {
			case 0:
				attrs[rng.IntN(len(attrs))] = byte(rng.Uint32())
			case 1:
				attrs[rng.IntN(len(attrs))] ^= 1 << rng.IntN(8)
			case 2:
				attrs = attrs[:1+rng.IntN(len(attrs))]
			case 3:
				attrs = append(attrs, attrs[:rng.IntN(len(attrs))]...)
			}
		}
		var flags uint16
		if rng.IntN(8) == 0 {
			flags = unix.NLM_F_DUMP
		}
		err := cl.Send(flags, uint8(rng.IntN(7)), attrs)
		var refused *usersync.KernelError
		switch {
		case err == nil:
			counts["accepted"]++
		case errors.As(err, &refused):
			counts[refused.Errno.Error()]++
		default:
			t.Fatalf("%v for %x", err, attrs)
		}
	}
	t.Logf("%v", counts)
	if counts["accepted"] == 0 || counts[unix.EINVAL.Error()] == 0 {
		t.Error("nothing was tried")
	}
	n := 0
	must(t, cl.Dump(usersync.Filter{}, func(*usersync.Record) error { n++; return nil }))
	st, err := cl.Stats()
	must(t, err)
	t.Logf("%d entries are left; %+v", n, st)
	checkKernelHealth(t)
}

const envProbe = "SARU_TEST_PROBE"

// printPermissions tries each command, and prints the results.
func printPermissions() {
	c, err := usersync.Dial()
	if err != nil {
		fmt.Println("dial:", err)
		return
	}
	say := func(what string, err error) {
		if errors.Is(err, unix.EPERM) {
			fmt.Println(what, "EPERM")
			return
		}
		fmt.Println(what, err)
	}
	say("dump", c.Dump(usersync.Filter{}, func(*usersync.Record) error { return nil }))
	_, err = c.Stats()
	say("stats", err)
	_, err = c.Create(nil, makeChanges(1))
	say("create", err)
	_, err = c.Delete(nil, makeChanges(1))
	say("delete", err)
	_, err = usersync.Listen(usersync.Handler{})
	say("listen", err)
}

// Without CAP_NET_ADMIN a process can neither listen nor send commands. Root of a user
// namespace may only read its own network namespace.
func TestCommandsRequireCapNetAdmin(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	nobody := &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	mapped := []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}}
	user := &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: mapped, GidMappings: mapped,
	}
	for _, c := range []struct {
		name string
		attr *syscall.SysProcAttr
		want string
	}{
		{"nobody", nobody, "dump EPERM\nstats EPERM\ncreate EPERM\ndelete EPERM\nlisten EPERM\n"},
		{"user namespace", user, "dump <nil>\nstats <nil>\ncreate EPERM\ndelete EPERM\nlisten <nil>\n"},
	} {
		cmd := exec.Command("/proc/self/exe")
		cmd.Env = append(os.Environ(), envProbe+"=1")
		cmd.SysProcAttr = c.attr
		out, err := cmd.CombinedOutput()
		if err != nil || string(out) != c.want {
			t.Errorf("%s: %v\n%s", c.name, err, out)
		}
	}
}

func TestAllCallsFailAfterModuleIsUnloaded(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	cl := dialModule(t)
	l, err := usersync.Listen((&recorder{}).handler())
	must(t, err)
	defer l.Close()
	done := make(chan error, 1)
	go func() { done <- l.Run(t.Context()) }()
	if _, found, err := cl.Get(makeChanges(1)[0].Key); found || err != nil {
		t.Errorf("get before: %v, %v", found, err)
	}
	unload(t)
	if err := <-done; !errors.Is(err, usersync.ErrNotLoaded) {
		t.Errorf("listener: %v", err)
	}
	_, statsErr := cl.Stats()
	_, _, getErr := cl.Get(makeChanges(1)[0].Key)
	_, createErr := cl.Create(nil, makeChanges(1))
	_, dialErr := usersync.Dial()
	_, listenErr := usersync.Listen(usersync.Handler{})
	for what, err := range map[string]error{
		"stats": statsErr, "get": getErr, "create": createErr, "dial": dialErr, "listen": listenErr,
		"dump": cl.Dump(usersync.Filter{}, func(*usersync.Record) error { return nil }),
	} {
		if !errors.Is(err, usersync.ErrNotLoaded) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// A Client of an unloaded module must not receive the events of its reloaded successor.
func TestOldClientCannotListenToReloadedModule(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	cl := dialModule(t)
	l, err := cl.Listen(usersync.Handler{})
	must(t, err)
	must(t, l.Close())
	unload(t)
	must(t, insmod())
	if l, err := cl.Listen(usersync.Handler{}); !errors.Is(err, usersync.ErrNotLoaded) {
		t.Errorf("listening to the module before: %v", err)
		if err == nil {
			l.Close()
		}
	}
	l, err = usersync.Listen(usersync.Handler{})
	must(t, err)
	must(t, l.Close())
}

// Wait returns only if the module is loaded now, and it never makes the kernel load the
// module.
func TestWatcherWaitsUntilModuleIsLoaded(t *testing.T) {
	if !inNewNamespace(t) {
		return
	}
	w, err := usersync.OpenWatcher()
	must(t, err)
	defer w.Close()
	blocks := func(when string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if err := w.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %v, want to wait on", when, err)
		}
	}
	blocks("loaded before it watched")
	unload(t)
	must(t, insmod())
	unload(t)
	blocks("loaded, and unloaded again")
	must(t, insmod())
	must(t, w.Wait(t.Context()))
	blocks("reported once")
	done := make(chan error, 1)
	unload(t)
	go func() { done <- w.Wait(t.Context()) }()
	must(t, insmod())
	must(t, <-done)
}
