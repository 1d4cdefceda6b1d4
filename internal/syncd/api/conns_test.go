package api

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/test/fixture/syncdtest"
)

var (
	tcp  = syncdtest.TCP
	must = syncdtest.Must
)

func TestConnsAreToldAsIpvsadmDoes(t *testing.T) {
	for _, c := range []struct {
		conn Conn
		want string
	}{
		{
			Conn{Protocol: "TCP", State: "ESTABLISHED", ExpireS: 899.6, Client: "10.9.0.1:49808", Virtual: "10.9.0.100:80", Dest: "10.9.0.21:80"},
			"TCP 15:00  ESTABLISHED 10.9.0.1:49808     10.9.0.100:80      10.9.0.21:80\n",
		},
		{
			Conn{Protocol: "UDP", State: "UDP", ExpireS: 61, Client: "10.9.0.1:53", Virtual: "10.9.0.100:53", Dest: "10.9.0.21:53"},
			"UDP 01:01  UDP         10.9.0.1:53        10.9.0.100:53      10.9.0.21:53\n",
		},
		{
			Conn{Protocol: "UDP", State: "NONE", ExpireS: 300, Client: "10.9.0.1:0", Virtual: "10.9.0.100:5060", Dest: "10.9.0.21:0", PEName: "sip", PEData: "a84b4c@10.9.0.1"},
			"UDP 05:00  NONE        10.9.0.1:0         10.9.0.100:5060    10.9.0.21:0      sip                a84b4c@10.9.0.1\n",
		},
	} {
		var b strings.Builder
		must(t, c.conn.Print(&b))
		if b.String() != c.want {
			t.Errorf("got  %q\nwant %q", b.String(), c.want)
		}
	}
}

func TestFilterOfBadAddresses(t *testing.T) {
	for _, q := range []string{"client=10.0.0", "virtual=10.0.0.1:http", "dest=web", "proto=300"} {
		v, err := url.ParseQuery(q)
		must(t, err)
		_, err = ParseQuery(v)
		syncdtest.WantInvalid(t, err, strings.SplitN(q, "=", 2)[1])
	}
}

func TestOldNamesOfStates(t *testing.T) {
	r := conntable.Record{Connection: tcp(1, 9, time.Minute)}
	r.Protocol = source.SCTP
	for _, name := range []string{"shutdown_sent", "S-SENT"} {
		if p, err := ParseQuery(Query{State: name}.Values()); err != nil || !p.Matches(&r, 0) {
			t.Errorf("--state %s does not match: %v", name, err)
		}
	}
}
