package names

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// nameServerTimeoutSeconds is how long one of Options.Servers may take before the next is asked.
const nameServerTimeoutSeconds = 2

// A session makes the queries of one lookup. It remembers what has worked, so that a server that
// is down, or a transport that is blocked, costs its wait once and not again for each target.
type session struct {
	conf    *dns.ClientConfig
	servers []netip.AddrPort

	mu               sync.Mutex
	firstServerIndex int
	firstTransport   transport
	// lastTCPServer is the last server that has answered over TCP.
	lastTCPServer netip.AddrPort
}

// newSession returns a session with these servers, or else with the machine's. It begins with TCP,
// because Consul cuts its answers over UDP without saying so.
func newSession(servers []netip.AddrPort) *session {
	// The machine's search domains belong to the machine's name servers.
	conf := &dns.ClientConfig{Timeout: nameServerTimeoutSeconds, Attempts: 1}
	if len(servers) == 0 {
		conf, servers = readResolvConf()
	}
	return &session{conf: conf, servers: servers, firstTransport: overTCP}
}

// search tries a name in each search domain, and returns the first reply with such records.
func (s *session) search(ctx context.Context, name string, recordType uint16) (*dns.Msg, error) {
	failure := errNotFound
	for _, candidate := range s.conf.NameList(name) {
		if _, isValid := dns.IsDomainName(candidate); !isValid {
			continue
		}
		reply, err := s.askServers(ctx, dns.Question{Name: candidate, Qtype: recordType})
		// A passing failure must not lead to the next domain, where the name may stand for other
		// machines.
		if !errors.Is(err, errNotFound) && !errors.Is(err, errRefused) {
			return reply, err
		}
		if candidate == dns.Fqdn(name) {
			failure = err
		}
	}
	return nil, failure
}

// askServers asks one server after the other, until one has the records or denies that they exist.
func (s *session) askServers(ctx context.Context, question dns.Question) (*dns.Msg, error) {
	s.mu.Lock()
	firstIndex, firstTransport := s.firstServerIndex, s.firstTransport
	lastTCPServer := s.lastTCPServer
	s.mu.Unlock()
	var failure error
	for i := range s.conf.Attempts * len(s.servers) {
		if ctx.Err() != nil {
			return nil, errTimeout
		}
		index := (firstIndex + i) % len(s.servers)
		server := s.servers[index]
		e := exchange{server: server, question: question, timeout: time.Duration(s.conf.Timeout) * time.Second, isTCPOpen: server == lastTCPServer}
		reply, via, err := e.run(ctx, firstTransport)
		if err != nil {
			failure = err
			continue
		}
		hasRecords := slices.ContainsFunc(reply.Answer, func(r dns.RR) bool { return r.Header().Rrtype == question.Qtype })
		// A server that has merely refused this name may be the only one that knows the next.
		if hasRecords || failure == nil || errors.Is(failure, errTimeout) {
			s.prefer(index, via)
		}
		if !hasRecords {
			return nil, errNotFound
		}
		return reply, nil
	}
	return nil, failure
}

func (s *session) prefer(serverIndex int, via transport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.firstServerIndex = serverIndex
	s.firstTransport = via
	if via == overTCP {
		s.lastTCPServer = s.servers[serverIndex]
	}
}
