package saru

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/saru/host/services"
	"saru/ipvs"
)

// resetHookInterval is how often a share looks for listeners at the ports of its services.
const resetHookInterval = 2 * time.Second

// keepResetHook takes the chain that holds back resets out of the forwarded packets' way, while the
// services allow that, until ctx ends.
func (ls *lanShare) keepResetHook(ctx context.Context) error {
	chooser := services.ResetHookChooser{IsOnLAN: true}
	for task.AwaitNextPeriod(ctx, resetHookInterval) {
		filter := bpfFilterOf(ls.filter)
		if filter == nil {
			// A share never changes from another backend to BPF.
			break
		}
		// WatchReadiness reports an IPVS that cannot be read.
		all, _ := ls.process.serviceReader.Services()
		var plain []ipvs.Service
		for _, v := range all {
			plain = append(plain, v.Service)
		}
		isAtInput, isKnown := chooser.Choose(time.Now(), ls.loadVIPs(), plain)
		if !isKnown {
			continue
		}
		err := filter.MuteAtInput(isAtInput)
		if lacksSocketMatch := isAtInput && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP)); lacksSocketMatch {
			ls.log.Info("resets are held back at the output hook, which is slower; the kernel may lack nft_socket", "err", err)
			break
		}
		if err != nil {
			// The engine repairs a damaged table.
			ls.log.Debug("cannot move the chain that holds back resets", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}
