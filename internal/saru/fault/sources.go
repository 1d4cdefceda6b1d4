package fault

import "slices"

// A Source identifies the check that found a fault.
type Source uint8

// These are the sources of faults, in the order in which the status lists their warnings.
// Among faults of one Effect, an earlier source also counts as the more important. The
// numbers are not stored or sent.
//
// Those before SourceARP, and SourceFilter, are polled: see Readings.
const (
	SourceReload             Source = iota + 1 // The last reload was refused.
	SourceFile                                 // The next start would refuse the files on disk.
	SourceAddressConflict                      // Another host claims a virtual IP.
	SourceRejectedPeer                         // A sender's heartbeats are rejected.
	SourceDivision                             // The division cannot follow the services in IPVS.
	SourceMetrics                              // The port of the metrics cannot be opened.
	SourceRealtimePriority                     // The daemon has no real-time priority.
	SourceVoters                               // Nodes of cluster.voters are not heard.
	SourceARP                                  // Requests for a virtual IP get no reply.
	SourceStormControl                         // The switch limits flooded traffic.
	SourceFlooding                             // The switch does not flood frames for the shared MAC.
	SourceDuplicates                           // Flooded frames arrive twice.
	SourceLANSplit                             // The clients' LAN is split between the directors.
	SourceSubnets                              // Another director is behind a router, in a mode that needs one LAN.
	SourceForwarding                           // The master does not forward this director's packets.
	SourceAddresses                            // A reloaded share.addresses is not in force yet, or lacks others' addresses.
	SourceGossip                               // A member's heartbeats arrive, and its gossip does not.
	SourcePing                                 // A ping node does not reply.
	SourceOwnAddress                           // The director has lost an address of its own.
	SourceDefaultRoute                         // The director lacks a default route that another has.
	SourceKernelState                          // Kernel state that the share needs cannot be restored.
	SourceIPVS                                 // IPVS has no service or no real server for the share.
	SourceServices                             // A service of the share has no working real server, or is missing here.
	SourceUnmatched                            // An address has only a share or only a service.
	SourceRealServers                          // Real servers are down, drained or set up wrongly.
	SourceRoutedServices                       // Services break a rule of mode routed. The subject is the rule.
	SourceProbes                               // The other directors' probes fail through this director.
	SourceListener                             // The director's own server does not listen.
	SourceCheckd                               // Only this director's checkd cannot reach the real servers.
	SourceCheckdState                          // The table in IPVS is stale, because checkd is gone or cannot write it.
	SourceCheckdHealth                         // checkd reports a problem of its own.
	SourceCheckdFiles                          // checkd has another configuration than the checkd of another director.
	SourceCheckdPeers                          // checkd does not hear the checkd of another director.
	SourceUnverifiedServers                    // checkd keeps the secrets of its checks from servers that it cannot verify.
	SourceResourceScripts                      // A resource did not start, in mode single.
	SourceTracker                              // A tracker fails, or has no result yet. The subject is its name.
	SourceTrackerSetup                         // A tracker cannot see what it should watch. The subject is its name.
	SourcePrimaryTerm                          // The primary's term cannot be stored, or a standby could not begin one.
	SourceNotifyPrograms                       // A program of [notify] failed. The subject is its key.
	SourceSyncdState                           // A starting director waits for syncd.
	SourceSyncd                                // syncd is gone, or lacks connections for long.
	SourceSyncdPeers                           // syncd does not hear the syncd of another director.
	SourceSyncdHealth                          // syncd reports that it is degraded.
	SourceFilterReplacements                   // Another program keeps changing the filter.
	SourceQueueOverruns                        // The nfqueue backend cannot keep up with the packets.
	SourceProbedServices                       // Probes of some services fail, and no director is to blame.
	SourceInterface                            // A virtual IP belongs to the network of another interface.
	SourceForeignDirector                      // A director of cluster.join has another key, cluster.name or share.id.
	SourceForeignCluster                       // This director stays out, because a foreign cluster serves the share.
	SourceRouters                              // The clients' packets do not follow the directors' routes or announcements.
	SourceBGPSession                           // The routing daemon has no session, in mode routed.
	SourceHandshakes                           // Clients' handshakes arrive, and are not completed.
	SourceFastPath                             // The fast path is configured, and does not work everywhere.
	SourceLateTicks                            // The daemon gets too little CPU time.
	SourceFilter                               // A reading of the filter shows that it may drop clients' packets.

	sourceCount
)

// isPolled reports whether the faults of s come from Readings instead of a detector's own task.
func (s Source) isPolled() bool { return s < SourceARP || s == SourceFilter }

// A sourceEntry describes a source.
type sourceEntry struct {
	// name is the kind of the source's problems in the verdict. Scripts and alert rules rely on it, so
	// it never changes.
	name  string
	class Class
}

// sources says which faults can move clients. Package membership itself compares the ping nodes, the
// flooded frames and the sides of a split LAN, so the faults about those only explain what it does.
var sources = [sourceCount]sourceEntry{
	SourceReload:             {"reload_refused", ClassOther},
	SourceFile:               {"file_invalid", ClassOther},
	SourceAddressConflict:    {"address_conflict", ClassOther},
	SourceRejectedPeer:       {"peer_rejected", ClassOther},
	SourceDivision:           {"division_blocked", ClassOther},
	SourceMetrics:            {"metrics", ClassOther},
	SourceRealtimePriority:   {"no_realtime_priority", ClassOther},
	SourceVoters:             {"voter_missing", ClassOther},
	SourceARP:                {"arp", ClassOther},
	SourceStormControl:       {"storm_control", ClassOther},
	SourceFlooding:           {"flooding", ClassOther},
	SourceDuplicates:         {"duplicates", ClassOther},
	SourceLANSplit:           {"lan_split", ClassOther},
	SourceSubnets:            {"subnets", ClassOther},
	SourceForwarding:         {"forwarding", ClassComparison},
	SourceAddresses:          {"addresses", ClassFact},
	SourceGossip:             {"gossip", ClassOther},
	SourcePing:               {"ping", ClassOther},
	SourceOwnAddress:         {"own_address", ClassFact},
	SourceDefaultRoute:       {"default_route", ClassFact},
	SourceKernelState:        {"kernel_state", ClassFact},
	SourceIPVS:               {"ipvs", ClassFact},
	SourceServices:           {"services", ClassFact},
	SourceUnmatched:          {"unmatched_addresses", ClassOther},
	SourceRealServers:        {"real_servers", ClassOther},
	SourceRoutedServices:     {"routed_services", ClassOther},
	SourceProbes:             {"probes", ClassComparison},
	SourceListener:           {"server_not_listening", ClassFact},
	SourceCheckd:             {"servers_unreachable", ClassComparison},
	SourceCheckdState:        {"stale_table", ClassFact},
	SourceCheckdHealth:       {"checkd", ClassOther},
	SourceCheckdFiles:        {"checkd_files", ClassOther},
	SourceCheckdPeers:        {"checkd_peers", ClassOther},
	SourceUnverifiedServers:  {"servers_unverified", ClassOther},
	SourceResourceScripts:    {"resources", ClassFact},
	SourceTracker:            {"tracker", ClassOrder},
	SourceTrackerSetup:       {"tracker_setup", ClassOther},
	SourcePrimaryTerm:        {"primary_term", ClassOther},
	SourceNotifyPrograms:     {"notify", ClassOther},
	SourceSyncdState:         {"waiting_for_syncd", ClassFact},
	SourceSyncd:              {"syncd", ClassFact},
	SourceSyncdPeers:         {"syncd_peers", ClassFact},
	SourceSyncdHealth:        {"syncd_degraded", ClassFact},
	SourceFilterReplacements: {"filter_replaced", ClassFact},
	SourceQueueOverruns:      {"queue_overruns", ClassFact},
	SourceProbedServices:     {"services_unanswered", ClassOther},
	SourceInterface:          {"interface", ClassOther},
	SourceForeignDirector:    {"foreign_director", ClassOther},
	SourceForeignCluster:     {"foreign_cluster", ClassFact},
	SourceRouters:            {"routers", ClassOther},
	SourceBGPSession:         {"bgp_session", ClassOther},
	SourceHandshakes:         {"handshakes", ClassOther},
	SourceFastPath:           {"fast_path", ClassOther},
	SourceLateTicks:          {"late_ticks", ClassFact},
	SourceFilter:             {"filter", ClassOther},
}

func (s Source) String() string { return sources[s].name }

// IsDetectorName reports whether a problem of that kind is a fault whose source is not polled.
func IsDetectorName(kind string) bool {
	i := slices.IndexFunc(sources[:], func(e sourceEntry) bool { return e.name == kind })
	return i > 0 && !Source(i).isPolled()
}
