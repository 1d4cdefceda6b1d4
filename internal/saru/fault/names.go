package fault

import "slices"

// nameBySource has the names under which faults appear as problems of the verdict. Scripts and
// alert rules rely on them, so a name never changes.
var nameBySource = [sourceCount]string{
	SourceReload:             "reload_refused",
	SourceFile:               "file_invalid",
	SourceAddressConflict:    "address_conflict",
	SourceRejectedPeer:       "peer_rejected",
	SourceDivision:           "division_blocked",
	SourceMetrics:            "metrics",
	SourceRealtimePriority:   "no_realtime_priority",
	SourceVoters:             "voter_missing",
	SourceARP:                "arp",
	SourceStormControl:       "storm_control",
	SourceFlooding:           "flooding",
	SourceDuplicates:         "duplicates",
	SourceLANSplit:           "lan_split",
	SourceSubnets:            "subnets",
	SourceForwarding:         "forwarding",
	SourceAddresses:          "addresses",
	SourceGossip:             "gossip",
	SourcePing:               "ping",
	SourceOwnAddress:         "own_address",
	SourceDefaultRoute:       "default_route",
	SourceKernelState:        "kernel_state",
	SourceIPVS:               "ipvs",
	SourceServices:           "services",
	SourceUnmatched:          "unmatched_addresses",
	SourceRealServers:        "real_servers",
	SourceRoutedServices:     "routed_services",
	SourceProbes:             "probes",
	SourceListener:           "server_not_listening",
	SourceCheckd:             "servers_unreachable",
	SourceCheckdState:        "stale_table",
	SourceCheckdHealth:       "checkd",
	SourceCheckdFiles:        "checkd_files",
	SourceCheckdPeers:        "checkd_peers",
	SourceResourceScripts:    "resources",
	SourceTracker:            "tracker",
	SourceTrackerSetup:       "tracker_setup",
	SourceNotifyPrograms:     "notify",
	SourceSyncdState:         "waiting_for_syncd",
	SourceSyncd:              "syncd",
	SourceSyncdPeers:         "syncd_peers",
	SourceSyncdHealth:        "syncd_degraded",
	SourceFilterReplacements: "filter_replaced",
	SourceQueueOverruns:      "queue_overruns",
	SourceProbedServices:     "services_unanswered",
	SourceInterface:          "interface",
	SourceForeignDirector:    "foreign_director",
	SourceForeignCluster:     "foreign_cluster",
	SourceRouters:            "routers",
	SourceBGPSession:         "bgp_session",
	SourceHandshakes:         "handshakes",
	SourceFastPath:           "fast_path",
	SourceLateTicks:          "late_ticks",
	SourceFilter:             "filter",
}

func (s Source) String() string {
	if s >= sourceCount {
		return "other"
	}
	return nameBySource[s]
}

// IsDetectorName reports whether a problem of that kind is a fault whose source is not polled.
func IsDetectorName(kind string) bool {
	i := slices.Index(nameBySource[:], kind)
	return i > 0 && !Source(i).isPolled()
}
