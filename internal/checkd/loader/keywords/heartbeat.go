package keywords

// heartbeatSections follows ha.cf(5) and the resource scripts of heartbeat 3.0.6.
var heartbeatSections = []section{
	{"ha.cf", HAConf, true, []row{
		converted("node ucast", "`cluster.join`"),
		converted("ping ping_group", "`cluster.ping`, which does the work of ipfail"),
		converted("auto_failback nice_failback", "`share.failback`; `on` and `legacy`, the default, fail back"),
		converted("deadtime", becomesLease),
		converted("include", "the file is read"),
		converted("crm pacemaker", "ignored if off; if on, the file is refused, because Pacemaker manages the resources"),
		converted("stonith stonith_host", "the lease, which fences a director's packets; with resources other than notifications the conversion stops, because nothing would fence those"),
		converted("bcast udp mcast mcast6 ucast6", "the directors talk at the addresses of `cluster.join` and on the shares' interfaces; another interface gets a note, or a TO DO if there are resources"),
		harmless(`udpport baud hopfudge keepalive warntime compression
			compression_threshold traditional_compression msgfmt hbgenmethod uuidfrom max_rexmit_delay normalpoll`,
			"they tune heartbeat's own messages, which saru does not send"),
		harmless(`apiauth realtime rtprio coredumps memreserve debug conn_logd_time syslogmsgfmt
			log_badpack record_config_changes record_pengine_inputs enable_config_writes crm_daemon_dir
			crmd_spawns_pengine cluster`, "they tune heartbeat's own processes"),
		named("logfile debugfile", "saru logs to the journal or syslog; point whatever reads that file there"),
		namedIf(IfNotNone, "logfacility", "saru logs to the facility daemon; for another one, start it with `--log_facility`"),
		namedIf(IfOn, "use_logd", "saru logs to the journal or syslog, whatever logd.cf says"),
		named("env", "resource scripts get only `PATH`, `LANG` and `TZ`; set other variables in the scripts"),
		named("deadping", "saru has its own time for a silent ping node, which follows `timing.lease`; name only hosts that answer every ping"),
		named("initdead", "a director that starts alone does not wait this long for the others; if its network comes up late, order saru.service after it"),
		task("serial", "the directors talk over IP alone; set `cluster.ping`, so that a director that loses its network steps down"),
		task("watchdog", "a hung director loses its lease, but is not rebooted; set `RuntimeWatchdogSec=` in systemd-system.conf"),
		task("ping6 hbaping", "saru pings IPv4 addresses only; track a command that makes this test"),
		task("quorum_server", "use a witness with `cluster.quorum = \"majority\"`"),
		namedIf(IfNotNone, "autojoin", "only the nodes of this file are in `cluster.join`; name all directors with --peers"),
		taskIf(IfNotIPFail, "respawn failfast", "give that program a systemd service of its own"),
	}},
	{"haresources", HAResources, true, []row{
		converted("IPaddr IPaddr2 IPv6addr", "`share.addresses`, with prefix, interface, label and broadcast address; a bare address is converted in the same way"),
		converted("ldirectord mon", "checkd.toml; a mon that does not call `lvs.alert` stays a resource"),
		converted("LVSSyncDaemonSwap", "`[legacy]` in syncd.toml"),
		harmless("SendArp", "a new owner sends gratuitous ARP by itself; `SendArp` stays a resource only for an address that is not a virtual IP"),
		task("IPsrcaddr", "the default route would vanish with the virtual IP; add a default route with `src` and a lower metric to `share.routes`"),
		converted("Route", "`resources`, with a note, because `share.routes` is the better place"),
		converted(`apache AudibleAlarm db2 Delay drbddisk Filesystem ICP ids LinuxSCSI LVM MailTo OCF portblock Raid1 ServeRAID
			WAS WinPopup Xinetd`, "[`resources`](notify.md#heartbeats-resources), like any other script"),
	}},
}
