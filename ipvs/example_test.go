package ipvs_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"strings"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs"
)

// This example adds a service with one real server, and lists the result. It needs IPVS
// and CAP_NET_ADMIN.
func ExampleClient_Apply() {
	client, err := ipvs.Dial()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	web := ipvs.Service{
		Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Addr: netip.MustParseAddrPort("192.0.2.10:80"),
		Scheduler: "wlc", Netmask: 0xffffffff,
	}
	server := ipvs.Dest{Addr: netip.MustParseAddrPort("10.0.0.1:80"), Forward: conntable.FlagFwdGate, Weight: 1}
	refused, err := client.Apply([]ipvs.Change{
		{Op: ipvs.AddService, Service: web},
		{Op: ipvs.AddDest, Service: web, Dest: server},
	})
	if err != nil {
		log.Fatal(err)
	}
	for i, err := range refused {
		log.Printf("change %d: %v", i, err)
	}

	dests, err := client.Dests(web)
	if err != nil {
		log.Fatal(err)
	}
	for _, d := range dests {
		fmt.Println(d.Addr, "has", d.Active, "active connections")
	}
}

// This example prints each connection that the kernel reports, until it is interrupted.
// It needs IPVS and root.
func ExampleTap() {
	tap, err := ipvs.OpenTap(slog.Default(), ipvs.Config{
		OnRecord: func(c *conntable.Connection) {
			fmt.Println(c.Client, c.Virtual, c.Dest, ipvs.StateName(c.Protocol, c.Template, c.State))
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := tap.Run(ctx); err != nil {
		log.Print(err)
	}
	// Close stops the sync threads and restores the sysctls.
	if err := tap.Close(); err != nil {
		log.Print(err)
	}
}

// ParseConns reads a copy of /proc/net/ip_vs_conn_sync. ReadConns does the same for the
// running kernel.
func ExampleParseConns() {
	const table = `Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Origin Expires
TCP C6336407 9C40 C000020A 0050 0A000001 1F90 ESTABLISHED LOCAL      899
TCP C6336408 9C41 C000020A 0050 0A000002 1F90 FIN_WAIT    SYNC       110
`
	err := ipvs.ParseConns(strings.NewReader(table), func(e *ipvs.Entry) error {
		fmt.Println(e.Client, "to", e.Dest, ipvs.StateName(e.Protocol, e.Template, e.State), "for", e.Expires)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// 198.51.100.7:40000 to 10.0.0.1:8080 ESTABLISHED for 14m59s
	// 198.51.100.8:40001 to 10.0.0.2:8080 FIN_WAIT for 1m50s
}
