package checker

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"saru/health"
)

// BenchmarkPlainHTTP measures checkd's own part of the most common check, without the kernel's.
func BenchmarkPlainHTTP(b *testing.B) {
	p := newCheck("http", ":80", &health.HTTP{})
	cc, h := compileCheck(p.Check), &runHistory{machine: new(machineState)}
	cc.openConn = func(context.Context, *health.TargetCheck, string, uint16, time.Time) (net.Conn, error) {
		return cannedConn{strings.NewReader(nginxResponse)}, nil
	}
	b.ReportAllocs()
	for b.Loop() {
		if r := cc.run(b.Context(), p, h); r.Outcome != Passed {
			b.Fatal(r.Cause)
		}
	}
}
