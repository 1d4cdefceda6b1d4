package failover

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"saru/internal/saru/api"
	"saru/internal/seal"
	"saru/membership"
	"saru/test/lab"
)

const vip = "10.9.0.100"

// A System is something that moves a virtual address between directors.
type System struct {
	Name  string
	start func(ctx context.Context, c *cluster, d *lab.Director) (*lab.Process, error)
	// Of so many directors, so many serve at a time.
	directors, active int
	// settle is how long a director that returned needs to be fit for the
	// next failover.
	settle time.Duration
}

// Keepalived is VRRP with the given seconds between two advertisements.
func Keepalived(advert string, settle time.Duration) System {
	start := func(ctx context.Context, _ *cluster, d *lab.Director) (*lab.Process, error) {
		conf := filepath.Join(d.Dir, "keepalived.conf")
		text := fmt.Sprintf(`vrrp_instance vip {
    state BACKUP
    version 3
    nopreempt
    interface eth0
    virtual_router_id 51
    priority 150
    advert_int %s
    virtual_ipaddress {
        %s/24
    }
}
`, advert, vip)
		if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
			return nil, err
		}
		return d.Start(ctx, "keepalived", []string{"keepalived", "--dont-fork", "--log-console", "--vrrp", "--use-file", conf}, lab.Options{})
	}
	return System{Name: "keepalived, advert_int " + advert, start: start, directors: 2, active: 1, settle: settle}
}

// A Saru is a configuration of saru.
type Saru struct {
	Binary    string
	Directors int
	Lease     string // timing.lease; with "auto" two directors trust the client as their ping node
	Backend   string // share.backend

	share string // more keys of [share]
}

// System returns s as a contestant.
func (s Saru) System() System {
	start := func(ctx context.Context, c *cluster, d *lab.Director) (*lab.Process, error) {
		key := filepath.Join(c.dir, "key")
		if _, err := os.Stat(key); err != nil {
			if err := os.WriteFile(key, []byte(seal.NewKey()+"\n"), 0o600); err != nil {
				return nil, err
			}
		}
		var ping, trust string
		if s.Lease == "auto" && s.Directors == 2 {
			ping, trust = fmt.Sprintf("ping = [%q]", c.lab.Clients[0].Addr), "trust_ping = true"
		}
		conf := saruConf(d)
		text := fmt.Sprintf(`[cluster]
name = "bench"
node = %q
bind = %q
join = ["10.9.0.2", "10.9.0.3"]
key_file = %q
%s
[share]
addresses = [%q]
interface = "eth0"
target = "local"
backend = %q
%s
[timing]
lease = %q
%s
delay = "0s"
[control]
metrics = ""
`, d.Name, d.Addr, key, ping, vip, s.Backend, s.share, s.Lease, trust)
		if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
			return nil, err
		}
		return d.Start(ctx, "saru", []string{s.Binary, "--config", conf, "--log_facility", "-"}, lab.Options{})
	}
	system := System{Name: fmt.Sprintf("saru x%d, %s, %s", s.Directors, s.Lease, s.Backend), start: start, directors: s.Directors, active: s.Directors}
	if s.Lease == "auto" { // whichever length it has chosen by then is measured
		system.settle = membership.DefaultCalmAfter + time.Second
	}
	return system
}

func saruConf(d *lab.Director) string { return filepath.Join(d.Dir, "saru.toml") }

// saruStatus asks the saru of d.
func saruStatus(ctx context.Context, binary string, d *lab.Director) (*api.Status, error) {
	out, err := d.Run(ctx, binary, "status", "--json", "--config", saruConf(d))
	if err != nil {
		return nil, err
	}
	var st api.Status
	return &st, json.Unmarshal([]byte(out), &st)
}
