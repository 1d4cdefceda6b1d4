package lanmode

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode/filter"
	"saru/ipvs"
)

// resetHookInterval is how often a share looks for listeners at the ports of its services.
const resetHookInterval = 2 * time.Second

// keepResetHook takes the chain that holds back resets out of the forwarded packets' way, while the
// services allow that, until ctx ends.
func (m *Mode) keepResetHook(ctx context.Context) error {
	chooser := services.ResetHookChooser{IsOnLAN: true}
	for task.AwaitNextPeriod(ctx, resetHookInterval) {
		bpfFilter := filter.AsBPF(m.filter)
		if bpfFilter == nil {
			// A share never changes from another backend to BPF.
			break
		}
		// WatchReadiness reports an IPVS that cannot be read.
		all, _ := m.Host.ServiceReader.Services()
		var plain []ipvs.Service
		for _, v := range all {
			plain = append(plain, v.Service)
		}
		isAtInput, isKnown := chooser.Choose(time.Now(), m.Settings.VIPs(), plain)
		if !isKnown {
			continue
		}
		err := bpfFilter.MuteAtInput(isAtInput)
		if lacksSocketMatch := isAtInput && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP)); lacksSocketMatch {
			m.Log.Info("resets are held back at the output hook, which is slower; the kernel may lack nft_socket", "err", err)
			break
		}
		if err != nil {
			// The engine repairs a damaged table.
			m.Log.Debug("cannot move the chain that holds back resets", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}
