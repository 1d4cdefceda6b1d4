package source

import (
	"context"
	"time"
)

// A Pinner is a Kernel that can do ipvs.Tap.PinServers.
type Pinner interface {
	PinServers(ctx context.Context) error
}

// pinWithin bounds the wait for a tap that is being replaced.
const pinWithin = time.Second

// PinServers implements Pinner. Only the tap needs it: the other sources report a new
// choice of a real server at the SYN.
func (s *Switch) PinServers(ctx context.Context) error {
	k := s.now.Load().tap
	if k == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pinWithin)
	defer cancel()
	return k.tap.PinServers(ctx)
}
