package foreign

import (
	"fmt"
	"strings"

	"saru/internal/saru/fault"
)

// Describe returns a clause such as "10.9.0.2 and 10.9.0.3 run with another key". It names the
// directors that have the first one's difference.
func Describe(all []Director) string {
	addrs := listAddrs(all)
	last := len(addrs) - 1
	if last == 0 {
		return fmt.Sprintf("%s runs with %v", addrs[0], all[0].Difference)
	}
	return fmt.Sprintf("%s and %s run with %v", strings.Join(addrs[:last], ", "), addrs[last], all[0].Difference)
}

// DescribeDoubt names the other cause that looks the same, with its remedy, or returns "". A director
// with another cluster.name closes the connection without an answer, as any program may.
func (d Director) DescribeDoubt() string {
	if d.Difference != OtherClusterName {
		return ""
	}
	return fmt.Sprintf("if instead another program has port %d there, write a free port behind each address of cluster.join, or of init's --peers", d.Addr.Port())
}

// listAddrs returns the addresses of the directors that have the first one's difference.
func listAddrs(all []Director) (addrs []string) {
	for _, d := range all {
		if d.Difference == all[0].Difference {
			addrs = append(addrs, d.Addr.Addr().String())
		}
	}
	return addrs
}

// remedy tells how to remove a difference between two machines.
func remedy(d Difference, keyFile, from, to string) string {
	what := "the file " + keyFile
	switch d {
	case OtherClusterName:
		what = "the value of cluster.name"
	case OtherShareID:
		what = "the value of share.id"
	}
	return fmt.Sprintf("copy %s from %s to %s, and restart the daemons there", what, from, to)
}

// startFault returns the fault of a director that may not join because of the directors in all.
func startFault(d decision, all []Director, keyFile string) fault.Fault {
	f := fault.Fault{
		Source: fault.SourceForeignCluster, JoinRule: fault.JoinNever, About: fault.NewNames(listAddrs(all)...),
		Impact:  "redundancy is reduced",
		Message: "stays out: " + Describe(all) + ", and that cluster serves the virtual IPs",
		Remedy:  remedy(all[0].Difference, keyFile, all[0].Addr.Addr().String(), "this director"),
	}
	if doubt := all[0].DescribeDoubt(); doubt != "" {
		f.Remedy += "; " + doubt
	}
	if d != staysOut {
		// The engine enforces the turns. A join rule would take effect too late for them.
		f.Source, f.JoinRule = fault.SourceForeignDirector, fault.JoinAlways
		f.Impact = "no director serves yet, and only one will"
		f.Message = "stays out until its turn: " + Describe(all)
	}
	return f
}

// memberFault returns the fault of a director that has joined, while the directors in all run.
func memberFault(all []Director, keyFile string) fault.Fault {
	return fault.Fault{
		Source: fault.SourceForeignDirector, About: fault.NewNames(listAddrs(all)...),
		Impact:  "a configured director takes no part in a failover",
		Message: Describe(all),
		Remedy:  remedy(all[0].Difference, keyFile, "this director", all[0].Addr.Addr().String()),
	}
}

// twoClustersFault returns the fault of a director that serves beside a foreign cluster. all is
// empty if cluster.join lists none of that cluster's directors.
func twoClustersFault(all []Director, keyFile string) fault.Fault {
	cause, difference := "a host sends heartbeats with another key, cluster.name or share.id", OtherKey
	if len(all) > 0 {
		cause, difference = Describe(all), all[0].Difference
	}
	return fault.Fault{
		Source: fault.SourceForeignDirector, FailsClients: true, About: fault.NewNames(listAddrs(all)...),
		Impact:  "two clusters accept the same clients, whose connections fail",
		Message: cause + ", and that cluster serves the virtual IPs too",
		Remedy:  "stop saru on one side; then " + remedy(difference, keyFile, "the other side", "that side"),
	}
}
