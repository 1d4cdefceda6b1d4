package ipvs

import (
	"fmt"
	"strconv"
	"time"

	"github.com/mdlayher/netlink"

	"saru/internal/kernel/nl"
)

// Timeouts are the values of "ipvsadm --set", in whole seconds: for established
// TCP, for TCP in FIN_WAIT, and for UDP.
type Timeouts struct {
	TCP, TCPFin, UDP time.Duration
}

// Timeouts asks for the kernel's timeouts.
func (c *Client) Timeouts() (Timeouts, error) {
	msgs, err := c.execute(cmdGetConfig, 0, nil)
	if err != nil {
		return Timeouts{}, explainError("IPVS timeouts", err, nil)
	}
	if len(msgs) != 1 {
		return Timeouts{}, fmt.Errorf("IPVS timeouts: %d answers", len(msgs))
	}
	ad, err := netlink.NewAttributeDecoder(msgs[0].Data)
	if err != nil {
		return Timeouts{}, fmt.Errorf("IPVS timeouts: %w", err)
	}
	var t Timeouts
	for ad.Next() {
		switch ad.Type() {
		case attrTimeoutTCP:
			t.TCP = time.Duration(ad.Uint32()) * time.Second
		case attrTimeoutTCPFin:
			t.TCPFin = time.Duration(ad.Uint32()) * time.Second
		case attrTimeoutUDP:
			t.UDP = time.Duration(ad.Uint32()) * time.Second
		}
	}
	return t, ad.Err()
}

// SetTimeouts sets the kernel's timeouts, except those below a second.
func (c *Client) SetTimeouts(t Timeouts) error {
	attrs := nl.AppendUint32(nil, attrTimeoutTCP, uint32(t.TCP/time.Second))
	attrs = nl.AppendUint32(attrs, attrTimeoutTCPFin, uint32(t.TCPFin/time.Second))
	attrs = nl.AppendUint32(attrs, attrTimeoutUDP, uint32(t.UDP/time.Second))
	if _, err := c.execute(cmdSetConfig, netlink.Acknowledge, attrs); err != nil {
		return explainError("set the IPVS timeouts", err, nil)
	}
	return nil
}

// sysctlRefreshPeriod sets how often the kernel reports an active connection again, in
// seconds.
const sysctlRefreshPeriod = "sync_refresh_period"

func formatSeconds(d time.Duration) string { return strconv.Itoa(int(d / time.Second)) }

const (
	minRefreshPeriod = 10 * time.Second
	maxRefreshPeriod = 60 * time.Second
	// refreshTuneInterval is how often the refresh period is recomputed.
	refreshTuneInterval = 10 * time.Second
)

// refreshPeriodFor returns a third of the smallest timeout that traffic restarts, clamped
// to minRefreshPeriod and maxRefreshPeriod. So an active entry never nears its deadline on the
// peers, and with long timeouts costs one record a minute. The kernel also reports
// an entry at half its timeout, if that is sooner and at least 10 s.
func refreshPeriodFor(t Timeouts, services []Service) time.Duration {
	least := t.TCP
	if t.UDP > 0 {
		least = min(least, t.UDP)
	}
	for i := range services {
		if services[i].Flags&ServicePersistent != 0 {
			least = min(least, time.Duration(services[i].Timeout)*time.Second)
		}
	}
	return max(minRefreshPeriod, min(least/3, maxRefreshPeriod)).Truncate(time.Second)
}

// tuneRefreshPeriod sets the kernel's refresh period for the timeouts now in use.
func (t *Tap) tuneRefreshPeriod() error {
	timeouts, err := t.client.Timeouts()
	if err != nil {
		return err
	}
	services, err := t.client.Services()
	if err != nil {
		return err
	}
	want := refreshPeriodFor(timeouts, services)
	if want == time.Duration(t.refreshPeriod.Load()) {
		return nil
	}
	t.refreshPeriodMu.Lock()
	defer t.refreshPeriodMu.Unlock()
	if err := writeSysctl(sysctlRefreshPeriod, formatSeconds(want)); err != nil {
		return fmt.Errorf("set sysctl: %w", err)
	}
	t.refreshPeriod.Store(int64(want))
	t.log.Debug("set the kernel's refresh period", "every", want)
	return nil
}
