package checker

import (
	"context"
	"crypto/md5"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"saru/health"
)

// pipeTo returns an opener whose connections are served in memory. Each write is one datagram.
func pipeTo(handle func(net.Conn)) connectFunc {
	return func(_ context.Context, _ *health.TargetCheck, _ string, _ uint16, deadline time.Time) (net.Conn, error) {
		client, server := net.Pipe()
		go handle(server)
		return client, client.SetDeadline(deadline)
	}
}

func answerDatagram(kind string, request []byte) []byte {
	switch query := new(dns.Msg); {
	case kind == "dns" && query.Unpack(request) == nil:
		answer, _ := new(dns.Msg).SetReply(query).Pack()
		return answer
	case kind == "radius":
		header := []byte{radiusAccessAccept, request[1], 0, radiusAttributesOffset}
		sum := md5.Sum(slices.Concat(header, request[radiusAuthenticatorOffset:radiusAttributesOffset], []byte(wrongPassword)))
		return append(header, sum[:]...)
	}
	return []byte("SIP/2.0 200 fine\r\n\r\n")
}

func TestLostDatagramsAreSentAgain(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		timeout time.Duration
		lost    int
		want    Outcome
		sent    []time.Duration
	}{
		{10 * time.Second, 0, Passed, []time.Duration{0}},
		{10 * time.Second, 2, Passed, []time.Duration{0, 500 * ms, 1500 * ms}},
		{200 * ms, 1, Passed, []time.Duration{0, 100 * ms}},
		{12 * time.Second, 9, Failed, []time.Duration{0, 500 * ms, 1500 * ms, 3500 * ms, 7500 * ms, 11500 * ms}},
	} {
		for _, p := range udpChecks(":1") {
			synctest.Test(t, func(t *testing.T) {
				p.Check.Timeout = c.timeout
				cc, start := compileCheck(p.Check), time.Now()
				var sent []time.Duration
				var requests []string
				cc.openConn = pipeTo(func(conn net.Conn) {
					b := make([]byte, maxDatagramBytes)
					for n, err := conn.Read(b); err == nil; n, err = conn.Read(b) {
						if sent, requests = append(sent, time.Since(start)), append(requests, string(b[:n])); len(sent) > c.lost {
							conn.Write(answerDatagram(p.Check.Kind, b[:n]))
						}
					}
				})
				r := cc.run(t.Context(), p, new(runHistory))
				if synctest.Wait(); r.Outcome != c.want || r.Duration > c.timeout || !slices.Equal(sent, c.sent) || len(slices.Compact(requests)) != 1 {
					t.Errorf("%s with %d lost: %v %s after %v; sent at %v", p.Check.Kind, c.lost, r.Outcome, r.Cause, r.Duration, sent)
				}
			})
		}
	}
}

// Some servers cut a long answer at 512 bytes, in the middle of a record.
func TestDNSAnswerThatIsTruncatedWithinARecordPasses(t *testing.T) {
	for isMarked, want := range map[bool]Outcome{true: Passed, false: Failed} {
		synctest.Test(t, func(t *testing.T) {
			p := newCheck("dns", "127.0.0.1:53", &health.DNS{Name: "www.test"})
			cc := compileCheck(p.Check)
			cc.openConn = pipeTo(func(conn net.Conn) {
				request, _ := readDatagram(conn)
				query := new(dns.Msg)
				query.Unpack(request)
				reply := new(dns.Msg).SetReply(query)
				reply.Truncated = isMarked
				record, _ := dns.NewRR("www.test. A 192.0.2.1")
				reply.Answer = []dns.RR{record}
				packet, _ := reply.Pack()
				conn.Write(packet[:len(packet)-2])
			})
			if r := cc.run(t.Context(), p, new(runHistory)); r.Outcome != want {
				t.Errorf("the flag TC is %t, and the check has %v: %s", isMarked, r.Outcome, r.Cause)
			}
		})
	}
}
