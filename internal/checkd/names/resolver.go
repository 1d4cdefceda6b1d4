package names

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// nameServerTimeout is how long one of Options.Servers may take before the next is asked.
	nameServerTimeout = 2 * time.Second
	// lookupTimeout bounds a whole Lookup, with all targets of an SRV name.
	lookupTimeout = 30 * time.Second

	// MaxConcurrentLookups is the most names that are looked up at once. Each may have a socket open
	// for maxConcurrentTargetLookups of its targets.
	MaxConcurrentLookups       = 32
	maxConcurrentTargetLookups = 8
)

// Options are the section [dns].
type Options struct {
	// Servers is empty if the machine's resolver is used.
	Servers  []netip.AddrPort
	Interval time.Duration
	Hold     time.Duration

	// DetectRotation lets an EndpointTracker hold endpoints for longer if answers are rotating
	// subsets.
	DetectRotation bool
}

// A Client looks up addresses, as *net.Resolver does. SRV records need its LookupSRV too.
type Client interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

type srvClient interface {
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
}

// An Answer is the result of a lookup. If only some targets of an SRV name failed, it has
// both endpoints and an error.
type Answer struct {
	// Endpoints is sorted, and has no duplicates.
	Endpoints []Endpoint
	// UnresolvedTargets has the targets that failed.
	UnresolvedTargets []string
	Err               error
}

// A Resolver asks name servers. Package net repeats a truncated answer over TCP.
type Resolver struct {
	systemResolver Client
	servers        []netip.AddrPort
}

// NewResolver returns a Resolver that asks the servers in turn, or system if there are none.
func NewResolver(system Client, servers []netip.AddrPort) Resolver {
	if system == Client(net.DefaultResolver) {
		// Without StrictErrors a timeout moves on to the next search domain, where the
		// name may stand for other machines.
		system = &net.Resolver{PreferGo: true, StrictErrors: true}
	}
	return Resolver{system, servers}
}

// LookupAll looks up several names at once.
func (r Resolver) LookupAll(ctx context.Context, queries []Query) map[Query]Answer {
	var (
		mu sync.Mutex
		g  errgroup.Group
	)
	g.SetLimit(MaxConcurrentLookups)
	answers := make(map[Query]Answer, len(queries))
	for _, q := range queries {
		g.Go(func() error {
			a := r.Lookup(ctx, q)
			mu.Lock()
			defer mu.Unlock()
			answers[q] = a
			return nil
		})
	}
	_ = g.Wait() // The errors are in the answers.
	return answers
}

// Lookup returns the endpoints of a name.
func (r Resolver) Lookup(ctx context.Context, q Query) (a Answer) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	// A server that is down costs its timeout once, and not again for each target.
	s := &lookupSession{Resolver: r}
	if q.SRV {
		a = s.lookupSRV(ctx, q)
	} else {
		a.Endpoints, a.Err = s.lookupHost(ctx, q, q.Name)
	}
	slices.SortFunc(a.Endpoints, Endpoint.Compare)
	a.Endpoints = slices.Compact(a.Endpoints)
	a.Endpoints = a.Endpoints[:min(len(a.Endpoints), MaxEndpoints)]
	return a
}

// A lookupSession is one call of Lookup.
type lookupSession struct {
	Resolver
	// preferredServerIndex is the index of the name server that answered for the SRV name.
	preferredServerIndex int
}

func (s *lookupSession) lookupHost(ctx context.Context, q Query, name string) (all []Endpoint, _ error) {
	network := "ip4"
	if q.IPv6 {
		network = "ip6"
	}
	var addrs []netip.Addr
	_, err := s.askServers(ctx, name, func(ctx context.Context, c Client, name string) (err error) {
		addrs, err = c.LookupNetIP(ctx, network, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, addr := range addrs {
		addr = addr.Unmap()
		if q.acceptsAddr(addr) {
			all = append(all, Endpoint{Addr: netip.AddrPortFrom(addr, 0)})
		}
	}
	if all == nil {
		return nil, errors.New("the name has no address that IPVS can use")
	}
	return all, nil
}

func (s *lookupSession) lookupSRV(ctx context.Context, q Query) (a Answer) {
	var records []*net.SRV
	s.preferredServerIndex, a.Err = s.askServers(ctx, q.Name, func(ctx context.Context, c Client, name string) (err error) {
		client, able := c.(srvClient)
		if !able {
			return errors.ErrUnsupported
		}
		// Package net leaves out records with a malformed target, and returns the others.
		if _, records, err = client.LookupSRV(ctx, "", "", name); len(records) > 0 {
			return nil
		}
		return cmp.Or(err, errNotFound)
	})
	if a.Err != nil {
		return a
	}
	byTarget := map[string][]*net.SRV{}
	for _, record := range records {
		if target := strings.ToLower(record.Target); target != NoServiceEndpoint.Target {
			byTarget[target] = append(byTarget[target], record)
		}
	}
	if len(byTarget) == 0 {
		return Answer{Endpoints: []Endpoint{NoServiceEndpoint}}
	}
	return s.lookupTargets(ctx, q, byTarget)
}

func (s *lookupSession) lookupTargets(ctx context.Context, q Query, byTarget map[string][]*net.SRV) (a Answer) {
	targets := slices.Sorted(maps.Keys(byTarget))
	hosts := make([]Answer, len(targets))
	var g errgroup.Group
	g.SetLimit(maxConcurrentTargetLookups)
	for i, target := range targets {
		g.Go(func() error {
			found, err := s.lookupHost(ctx, q, target)
			slices.SortFunc(found, Endpoint.Compare)
			hosts[i] = Answer{Endpoints: found, Err: err}
			return nil
		})
	}
	_ = g.Wait() // The errors are in hosts.
	for i, target := range targets {
		label := target[:min(len(target), maxSRVTargetLength)]
		if err := hosts[i].Err; err != nil {
			a.UnresolvedTargets, a.Err = append(a.UnresolvedTargets, label), cmp.Or(a.Err, fmt.Errorf("target %s: %w", target, err))
		}
		records := byTarget[target]
		slices.SortFunc(records, func(a, b *net.SRV) int { return cmp.Compare(a.Port, b.Port) })
		for _, record := range records {
			for _, host := range hosts[i].Endpoints[:min(len(hosts[i].Endpoints), MaxEndpoints-len(a.Endpoints))] {
				a.Endpoints = append(a.Endpoints, Endpoint{netip.AddrPortFrom(host.Addr.Addr(), record.Port), record.Priority, record.Weight, label})
			}
		}
	}
	return a
}

// askServers calls lookup for one server after the other, until one of them answers. It returns
// that server's index.
func (s *lookupSession) askServers(ctx context.Context, name string, lookup func(context.Context, Client, string) error) (server int, err error) {
	if len(s.servers) == 0 {
		return 0, simplifyError(lookup(ctx, s.systemResolver, name))
	}
	// The machine's search domains belong to the machine's name servers.
	name = strings.TrimSuffix(name, ".") + "."
	for i := range s.servers {
		server = (s.preferredServerIndex + i) % len(s.servers)
		addr := s.servers[server].String()
		client := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}}
		ctx, cancel := context.WithTimeout(ctx, nameServerTimeout)
		err = simplifyError(lookup(ctx, client, name))
		cancel()
		if err == nil || errors.Is(err, errNotFound) {
			break
		}
	}
	return server, err
}

var errNotFound = errors.New("there is no such name, or it has no such record")

// simplifyError replaces the messages of package net. They name a server of resolv.conf even if
// another one was asked, and a port that differs each time.
func simplifyError(err error) error {
	dns, is := errors.AsType[*net.DNSError](err)
	switch {
	case !is:
		return err
	case dns.IsNotFound:
		return errNotFound
	case dns.IsTimeout:
		return errors.New("the name server does not answer")
	case dns.Err == "server misbehaving" && dns.IsTemporary:
		return errors.New("the name server answers SERVFAIL")
	case dns.Err == "server misbehaving":
		return errors.New("the name server refuses the query")
	}
	words := strings.Split(dns.Err, ": ")
	return fmt.Errorf("cannot ask the name server: %s", words[len(words)-1])
}
