package checker

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"saru/health"
)

func (s *session) checkDNS(p *health.DNS) error {
	name, kind := dns.Fqdn(p.Name), cmp.Or(p.Type, "A")
	if reverse, err := dns.ReverseAddr(p.Name); err == nil {
		name, kind = reverse, cmp.Or(p.Type, "PTR")
	}
	query := new(dns.Msg).SetQuestion(name, dns.StringToType[kind])
	answer, err := s.exchangeDNS(tcpOrUDP(p.TCP), query)
	if answer != nil && answer.Truncated && !p.TCP && s.expectPattern != nil {
		answer, err = s.exchangeDNS("tcp", query)
	}
	if err != nil {
		return err
	}
	if answer.Rcode != dns.RcodeSuccess {
		return badReplyError(cmp.Or(dns.RcodeToString[answer.Rcode], strconv.Itoa(answer.Rcode)))
	}
	var values [][]byte
	for _, record := range answer.Answer {
		if record.Header().Rrtype == query.Question[0].Qtype {
			value := formatDNSRecordData(record)
			values = append(values, []byte(value), []byte(strings.TrimSuffix(value, ".")))
		}
	}
	return s.matchExpected(values...)
}

func (s *session) exchangeDNS(network string, query *dns.Msg) (*dns.Msg, error) {
	packet, err := query.Pack()
	if err != nil {
		return nil, localError{fmt.Errorf("name: %w", err)}
	}
	read := readDatagram
	if network == "tcp" { // RFC 1035, section 4.2.2
		packet = append(binary.BigEndian.AppendUint16(nil, uint16(len(packet))), packet...)
		read = func(conn net.Conn) ([]byte, error) { return (&dns.Conn{Conn: conn}).ReadMsgHeader(nil) }
	}
	conn, err := s.sendRequest(network, packet)
	if err == nil {
		packet, err = read(conn)
	}
	if err != nil {
		return nil, err
	}
	answer := new(dns.Msg)
	// Some servers truncate in the middle of a record. The header is still valid then.
	if err := answer.Unpack(packet); err != nil && !answer.Truncated {
		return nil, err
	}
	if !answer.Response || answer.Id != query.Id {
		return nil, errors.New("the answer does not belong to the query")
	}
	return answer, nil
}

// formatDNSRecordData returns a record's data as in a zone file, but text without its quotes.
func formatDNSRecordData(record dns.RR) string {
	if text, is := record.(*dns.TXT); is {
		return strings.Join(text.Txt, "")
	}
	return strings.TrimPrefix(record.String(), record.Header().String())
}

func tcpOrUDP(tcp bool) string {
	if tcp {
		return "tcp"
	}
	return "udp"
}
