package names

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"saru/internal/base/printable"
)

const (
	// MaxEndpoints is the most endpoints that are taken from one answer.
	MaxEndpoints = 4096

	// maxSRVTargetLength is the length at which a target's name is cut, so that an endpoint fits
	// into one of the cluster's records.
	maxSRVTargetLength = 180
)

// A Query is a DNS name that checkd looks up regularly to find real servers.
type Query struct {
	// Name is in lower case. It ends with a dot only if it was written so.
	Name string
	SRV  bool
	// IPv6 selects the family of the addresses, also those of SRV targets.
	IPv6 bool
}

// RecordType returns the types of the records that q asks for, such as "A" or "SRV+AAAA".
func (q Query) RecordType() string {
	kind := "A"
	if q.IPv6 {
		kind = "AAAA"
	}
	if q.SRV {
		return "SRV+" + kind
	}
	return kind
}

// String identifies q among the directors and in the state file.
func (q Query) String() string { return q.Name + " (" + q.RecordType() + ")" }

// EqualHostNames reports whether two host names differ at most in case and in a final dot.
func EqualHostNames(a, b string) bool {
	return strings.EqualFold(strings.TrimSuffix(a, "."), strings.TrimSuffix(b, "."))
}

// An Endpoint is one address of a name. Without SRV it has nothing but the address.
type Endpoint struct {
	Addr             netip.AddrPort
	Priority, Weight uint16
	Target           string
}

// NoServiceEndpoint stands for the SRV target ".", which means that the service is decidedly not
// available (RFC 2782). With it, a name that has ever been answered has some endpoint.
var NoServiceEndpoint = Endpoint{Target: "."}

// Compare orders by address. Of two endpoints with one address the preferred one is first.
func (e Endpoint) Compare(o Endpoint) int {
	return cmp.Or(e.Addr.Compare(o.Addr), cmp.Compare(e.Priority, o.Priority), cmp.Compare(o.Weight, e.Weight), cmp.Compare(e.Target, o.Target))
}

// String returns "ADDRESS:PORT,PRIORITY,WEIGHT,TARGET", which ParseEndpoint reads.
func (e Endpoint) String() string {
	return fmt.Sprintf("%s,%d,%d,%s", e.Addr.AppendTo(nil), e.Priority, e.Weight, e.Target)
}

// ParseEndpoint reads an endpoint of q from a peer or from the state file.
func (q Query) ParseEndpoint(text string) (e Endpoint, valid bool) {
	addr, rest, _ := strings.Cut(text, ",")
	// A field that does not parse fails the comparison below.
	e.Addr, _ = netip.ParseAddrPort(addr)
	_, _ = fmt.Sscanf(rest, "%d,%d,%s", &e.Priority, &e.Weight, &e.Target)
	return e, e.String() == text && text == printable.Line(text, '?') && (e == NoServiceEndpoint || q.acceptsAddr(e.Addr.Addr()))
}

// acceptsAddr reports whether IPVS can send to addr in a service of q's family.
func (q Query) acceptsAddr(addr netip.Addr) bool {
	return addr.IsValid() && addr.Is6() == q.IPv6 && !addr.Is4In6() && addr.Zone() == "" && !addr.IsUnspecified() && !addr.IsMulticast()
}

// ToStrings returns the texts of queries or endpoints.
func ToStrings[T fmt.Stringer](all []T) []string {
	texts := make([]string, len(all))
	for i, one := range all {
		texts[i] = one.String()
	}
	return texts
}
