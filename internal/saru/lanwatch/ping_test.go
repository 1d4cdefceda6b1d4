package lanwatch

import (
	"bytes"
	"encoding/binary"
	"net"
	"testing"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"saru/test/need"
)

// Only who has seen a question can answer it: an answer that somebody makes up
// would have a director ignore peers that it must wait for.
func TestOnlyAnswersToPingsCount(t *testing.T) {
	const id = 0x5a5a
	p := &Pinger{}
	reply := func(kind icmp.Type, id, seq int, data []byte) []byte {
		b, err := (&icmp.Message{Type: kind, Body: &icmp.Echo{ID: id, Seq: seq, Data: data}}).Marshal(nil)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	if p.answers(reply(ipv4.ICMPTypeEchoReply, id, 0, make([]byte, 8)), id) {
		t.Error("an answer counts before anything was asked")
	}
	var asked [4][]byte
	for seq := 1; seq <= 3; seq++ {
		asked[seq] = bytes.Clone(p.ask(uint16(seq)))
	}
	for _, c := range []struct {
		what string
		m    []byte
		want bool
	}{
		{"the newest", reply(ipv4.ICMPTypeEchoReply, id, 3, asked[3]), true},
		{"the one before", reply(ipv4.ICMPTypeEchoReply, id, 2, asked[2]), true},
		{"an older one", reply(ipv4.ICMPTypeEchoReply, id, 1, asked[1]), false},
		{"made up", reply(ipv4.ICMPTypeEchoReply, id, 3, make([]byte, 8)), false},
		{"without its data", reply(ipv4.ICMPTypeEchoReply, id, 3, nil), false},
		{"with another's data", reply(ipv4.ICMPTypeEchoReply, id, 3, asked[2]), false},
		{"to another program", reply(ipv4.ICMPTypeEchoReply, id+1, 3, asked[3]), false},
		{"the question itself", reply(ipv4.ICMPTypeEcho, id, 3, asked[3]), false},
		{"cut short", reply(ipv4.ICMPTypeEchoReply, id, 3, asked[3])[:7], false},
	} {
		if got := p.answers(c.m, id); got != c.want {
			t.Errorf("%s: counts: %v", c.what, got)
		}
	}
}

// Whoever pings this host, or answers others' pings, takes nothing of saru's
// processors: the kernel does not hand it on.
func TestPingsOfOthersStayAway(t *testing.T) {
	need.Root(t)
	c, err := icmp.ListenPacket("ip4:icmp", "127.0.0.1")
	if err != nil {
		t.Skip("needs root: ", err)
	}
	defer c.Close()
	const id = 0x5a5a
	if err := onlyReplies(c, id); err != nil {
		t.Fatal(err)
	}
	send := func(kind icmp.Type, id int) {
		b, err := (&icmp.Message{Type: kind, Body: &icmp.Echo{ID: id, Seq: 1}}).Marshal(nil)
		if err == nil {
			_, err = c.WriteTo(b, &net.IPAddr{IP: net.IPv4(127, 0, 0, 1)})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	send(ipv4.ICMPTypeEcho, id+1) // the kernel answers
	send(ipv4.ICMPTypeEchoReply, id+2)
	send(ipv4.ICMPTypeEchoReply, id)
	buf := make([]byte, 256)
	n, _, err := c.ReadFrom(buf)
	if err != nil || n < 8 || buf[0] != byte(ipv4.ICMPTypeEchoReply) || binary.BigEndian.Uint16(buf[4:]) != id {
		t.Errorf("received % x, %v; want only the reply to the own id", buf[:n], err)
	}
}

func FuzzAnswers(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 0x5a, 0x5a, 0, 1, 1, 2, 3, 4, 5, 6, 7, 8})
	f.Fuzz(func(t *testing.T, m []byte) {
		p := &Pinger{}
		p.ask(1)
		if p.answers(m, 0x5a5a) {
			t.Errorf("%x answers a question that it cannot know", m)
		}
	})
}
