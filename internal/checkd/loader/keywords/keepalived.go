package keywords

const (
	connectingCheckers = "TCP_CHECK HTTP_GET SSL_GET SMTP_CHECK host DNS_CHECK UDP_CHECK PING_CHECK"

	tunesProtocol  = "they tune VRRP's own packets, which saru does not send"
	tunesProcess   = "they tune keepalived's own processes and files"
	moveToNetwork  = "move it to each director's network configuration"
	announcements  = "a new owner sends gratuitous ARP at once, and again after 5 s, at [a limited rate](internals/saru.md#the-rate-of-arp)"
	refreshes      = "the owner sends gratuitous ARP every 30 s; if a switch forgets the virtual IPs sooner, call arping from a timer"
	pacedAnnounces = "saru has no setting for the pause between gratuitous ARP frames; check that your switches accept a burst of them"
	becomesLease   = "[`timing.lease`](single.md#how-long-a-silent-owner-keeps-the-share) in mode single, up to 10 s; in the other modes the keyword gets a note"
	becomesAccept  = "`share.accept = false` where keepalived dropped the packets; virtual servers are still served"
	roleMail       = "[`notify.mail`](notify.md#mail) in saru.toml"
	noPriorities   = "saru has no changing priority to report; `notify.run` in saru.toml is called when a director is degraded"
	logsChanges    = "checkd logs changes of health, not each failed check; `checkd status` shows the last result"
	dpvs           = "belongs to DPVS; Linux IPVS does not have it"
)

// keepalivedSections follows the keywords that keepalived installs, from version 2.2.7 to 2.3.
var keepalivedSections = []section{
	{"The top level", KeepalivedConf, false, []row{
		converted("global_defs{} SSL{} virtual_server{}", "see below"),
		converted("virtual_server_group[]", "`listen` and `mark` of the services that use it"),
		converted("include includer includem includew includeb includea", "the files are read"),
		harmless("instance use_pid_dir child_wait_time namespace_with_ipsets linkbeat_use_polling", tunesProcess),
		task("net_namespace net_namespace_ipvs", "the daemons run in the host's namespace; set `NetworkNamespacePath=` in their units"),
		named("local_address_group[]", "it belongs to DPVS, and has no effect without `laddr_group_name`"),
	}},
	{"The top level, for VRRP", KeepalivedConf, true, []row{
		converted("vrrp_instance{} vrrp_sync_group{}", "a share"),
		converted("vrrp_script{} vrrp_track_process{} track_file{} vrrp_track_file{}", "a `[[track]]`, if an instance tracks it"),
		harmless("linkbeat_interfaces[]", "the kernel reports the carrier"),
		harmless("track_group{}", "it only groups static addresses and routes, which get the note"),
		taskIf(IfNotEmpty, "static_ipaddress[] static_routes[] static_rules[]", moveToNetwork),
		namedIf(IfNotEmpty, "garp_group{}", pacedAnnounces),
		namedIf(IfNotEmpty, "interface_up_down_delays[]", "saru acts on a lost carrier at once; to ride out short losses, track the interface with `fall`"),
		task("bfd_instance{}", "saru speaks no BFD, so the neighbour's session goes down; run a BFD daemon if it needs one"),
	}},
	{"global_defs", "global_defs", false, []row{
		converted("notification_email[] notification_email_from smtp_server smtp_alert_checker", "`[mail]` and alerts in checkd.toml, and `[share.notify]` in saru.toml"),
		converted("script_user", "`user` of all scripts, trackers, checks and alerts; the default is `keepalived_script` if that user exists"),
		converted("enable_script_security", "a conversion leaves out a script that keepalived refused, with a TO DO; the daemons [never run as root](notify.md#who-may-change-a-program) what others can change"),
		converted("set_supplementary_groups", "a script always has its user's groups; without the keyword, a user with several groups gets a TO DO"),
		harmless("router_id lvs_id", "a director is identified by its host name"),
		harmless("smtp_connect_timeout", "checkd has its own timeout for mail"),
		harmless("no_checker_emails", "checkd mails only changes of a server"),
		harmless(`process_names process_name vrrp_process_name checker_process_name lvs_process_name bfd_process_name
			max_auto_priority min_auto_priority_delay
			vrrp_priority vrrp_no_swap vrrp_rt_priority vrrp_cpu_affinity vrrp_rlimit_rttime vrrp_rlimit_rtime
			checker_priority checker_no_swap checker_rt_priority checker_cpu_affinity checker_rlimit_rttime checker_rlimit_rtime
			bfd_priority bfd_no_swap bfd_rt_priority bfd_cpu_affinity bfd_rlimit_rttime bfd_rlimit_rtime
			vrrp_netlink_cmd_rcv_bufs vrrp_netlink_cmd_rcv_bufs_force vrrp_netlink_monitor_rcv_bufs vrrp_netlink_monitor_rcv_bufs_force
			lvs_netlink_cmd_rcv_bufs lvs_netlink_cmd_rcv_bufs_force lvs_netlink_monitor_rcv_bufs lvs_netlink_monitor_rcv_bufs_force
			process_monitor_rcv_bufs process_monitor_rcv_bufs_force vrrp_rx_bufs_policy vrrp_rx_bufs_multiplier
			random_seed reload_check_config reload_file include_check config_save_dir tmp_config_directory data_use_instance
			json_version state_dump_file stats_dump_file json_dump_file use_symlink_paths`, tunesProcess),
		harmless(`snmp_socket snmp_vs_stats_update_interval snmp_rs_stats_update_interval dbus_service_name dbus_no_interface_name
			notify_fifo_script vrrp_notify_fifo_script lvs_notify_fifo_script fifo_write_vrrp_states_on_reload
			startup_script_timeout shutdown_script_timeout reload_repeat
			nftables_ipvs_priority nftables_ipvs_start_fwmark`, "they are options of another keyword, and that keyword gets a note"),
		namedIf(IfMailed, "smtp_helo_name", "the mail server is greeted with the host name; allow that name there"),
		namedIf(IfMailed, "no_email_faults", "the role FAULT is mailed like the others"),
		taskIf(IfScripts, "umask", "under systemd scripts get the umask 077, unless saru-notify.conf ends with another `UMask=`; if others must read their files, call `umask` in the scripts"),
		task("startup_script shutdown_script", "move it to `ExecStartPre=` or `ExecStopPost=` in the daemons' units"),
		task("notify_fifo", "nothing writes to the FIFO; use `notify.run` in saru.toml and alerts in checkd.toml"),
		taskIf(IfServices, "lvs_notify_fifo", "nothing writes to the FIFO; use an alert that runs a program"),
		namedIf(IfServices, "rs_init_notifies", "alerts report changes, not each server's state at the start; `checkd status` shows that"),
		namedIf(IfServices, "checker_log_all_failures", logsChanges),
		converted("lvs_timeouts", "`[timeouts]` in checkd.toml"),
		named("lvs_flush", "checkd does not empty the table at its start; remove stray services with `ipvsadm -D`"),
		named("lvs_flush_on_stop lvs_flush_onstop", "checkd leaves the table when it stops; to empty it, run `ipvsadm -C`"),
		namedIf(IfServices, "nftables_ipvs", "each address of a group becomes a service of its own; to keep persistence across them, mark their packets and use `mark`"),
		task(`enable_traps enable_snmp_vrrp enable_snmp_keepalived enable_snmp_rfc enable_snmp_rfcv2 enable_snmp_rfcv3
			enable_snmp_checker enable_dbus`, "the daemons speak neither SNMP nor D-Bus; monitor their metrics or `saru health`"),
		task("reload_time_file", "the daemons have no scheduled reload; call `systemctl reload` from a timer"),
	}},
	{"global_defs, for VRRP", "global_defs", true, []row{
		converted("default_interface", "the interface for addresses that name no interface"),
		harmless(`vrrp_version vrrp_mcast_group4 vrrp_mcast_group6 vrrp_check_unicast_src vrrp_skip_check_adv_addr
			vrrp_lower_prio_no_advert vrrp_higher_prio_send_advert vrrp_owner_ignore_adverts v3_checksum_as_v2 log_unknown_vrids`, tunesProtocol),
		harmless(`vrrp_ipsets nftables nftables_priority nftables_ifindex nftables_counters disable_local_igmp
			vmac_prefix vmac_addr_prefix`, "they are options of `no_accept`, which is converted, and of `use_vmac`, which gets a note"),
		converted("vrrp_iptables", "a TO DO beside `share.accept = false`, because your own rules may have let packets pass"),
		namedIf(IfSyncOptions, "lvs_sync_daemon", "it becomes `[legacy]` in syncd.toml, but without `ttl` and `maxlen`; the old directors must be on one LAN with the new ones"),
		converted("vrrp_strict", becomesAccept),
		converted("smtp_alert smtp_alert_vrrp", roleMail),
		namedIf(IfAboveZero, "vrrp_startup_delay vrrp_delay_after_boot", "saru starts without this wait; if the network needs it, add `ExecStartPre=sleep` to saru.service"),
		converted("vrrp_down_timer_adverts", becomesLease),
		harmless(`vrrp_garp_master_delay vrrp_garp_master_repeat vrrp_garp_lower_prio_delay vrrp_garp_lower_prio_repeat vrrp_min_garp`, announcements),
		namedIf(IfBelowThirty, "vrrp_garp_master_refresh", refreshes),
		harmless("vrrp_garp_master_refresh_repeat", "it is an option of `vrrp_garp_master_refresh`"),
		named("vrrp_garp_extra_if vrrp_vmac_garp_intvl", refreshes),
		namedIf(IfAboveZero, "vrrp_garp_interval vrrp_gna_interval", pacedAnnounces),
		task("vrrp_notify_fifo", "nothing writes to the FIFO; use `notify.run` in saru.toml"),
		namedIf(IfOn, "vrrp_notify_priority_changes", noPriorities),
		named("dynamic_interfaces", "the interfaces should exist when saru starts; order saru.service after what creates them"),
		task("iproute_usr_dir iproute_etc_dir", "saru does not look up names of routing tables in these directories; write their numbers in `share.routes` and `share.rules`"),
	}},
	{"vrrp_instance and vrrp_sync_group", "vrrp_instance vrrp_sync_group", true, []row{
		converted("track_script[] track_process[] track_file[] track_interface[]", "`[[track]]`"),
		converted("notify notify_master notify_backup notify_fault notify_stop", "[`[share.notify]`](notify.md#keepaliveds-scripts)"),
		taskIf(IfNotEmpty, "track_bfd[]", "a failed BFD session causes no failover; track a command that tests the neighbour"),
		converted("smtp_alert", roleMail),
		namedIf(IfOn, "notify_priority_changes", noPriorities),
	}},
	{"vrrp_sync_group", "vrrp_sync_group", true, []row{
		converted("group[]", "one share for the instances"),
		converted("sync_group_tracking_weight global_tracking", "the trackers' `effect`"),
	}},
	{"vrrp_instance", "vrrp_instance", true, []row{
		converted("interface", "`share.interface`"),
		converted("virtual_ipaddress[] virtual_ipaddress_excluded[] no_virtual_ipaddress", "`share.addresses`"),
		converted("virtual_routes[] virtual_rules[]", "`share.routes` and `share.rules`"),
		converted("state priority", "`share.prefer`"),
		converted("preempt nopreempt preempt_delay", "`share.failback` and `share.failback_delay`"),
		converted("advert_int down_timer_adverts", becomesLease),
		converted("unicast_peer[] unicast_src_ip", "`cluster.join`"),
		converted("lvs_sync_daemon_interface virtual_router_id", "`[legacy]` in syncd.toml, if there is a sync daemon"),
		harmless("authentication{} auth_hmac{}", "the cluster's key protects all messages"),
		harmless(`version native_ipv6 mcast_src_ip mcast_dst_ip unicast_ttl unicast_fault_no_peer check_unicast_src
			old_unicast_checksum v3_checksum_as_v2 skip_check_adv_addr lower_prio_no_advert higher_prio_send_advert
			owner_ignore_adverts timer_expired_backup thread_timer_expired kernel_rx_buf_size vmac_xmit_base`, tunesProtocol),
		converted("accept no_accept strict_mode", becomesAccept),
		harmless("debug linkbeat_use_polling", tunesProcess),
		named("use_vmac use_vmac_addr", "the virtual IPs get the owner's own MAC and stay on the parent interface; update static ARP entries, and rules that name the VMAC interface"),
		named("use_ipvlan", "the virtual IPs stay on the parent interface; update rules that name the ipvlan interface"),
		named("dont_track_primary", "a director whose interface has no carrier gives its share away; keep that interface connected"),
		named("track_src_ip", "losing the source address causes no failover by itself; track a command that tests for the address"),
		task("vrf", "the directors talk to each other outside this VRF; give --peers addresses that are reachable outside the VRF"),
		named("promote_secondaries", "set the sysctl `promote_secondaries` of the interface on each director"),
		harmless("garp_master_delay garp_master_repeat garp_lower_prio_delay garp_lower_prio_repeat", announcements),
		namedIf(IfBelowThirty, "garp_master_refresh", refreshes),
		harmless("garp_master_refresh_repeat", "it is an option of `garp_master_refresh`"),
		named("garp_extra_if vmac_garp_intvl", refreshes),
		converted("notify_master_rx_lower_pri", "saru [runs `notify_master` again](notify.md#after-a-split-brain) after a split brain; another command gets a TO DO"),
		named("notify_deleted", "saru has no such event; `notify.run` in saru.toml is called at every change"),
	}},
	{"vrrp_script", "vrrp_script", true, []row{
		converted("script interval timeout rise fall user weight", "`command`, the keys of the same names, `effect` and `invert`; `killall -0 NAME` and `pgrep -x NAME` become `process`"),
		named("init_fail", "a starting director waits for the first result, and one pass is then enough, whatever `rise` says"),
	}},
	{"vrrp_track_process", "vrrp_track_process", true, []row{
		converted("process param_match full_command quorum quorum_max weight delay fork_delay terminate_delay", "`process`, `match`, `full_command`, `min_count`, `max_count`, `effect`, `rise` and `fall`"),
	}},
	{"track_file", "track_file vrrp_track_file", true, []row{
		converted("file weight init_file", "`file` and `effect`"),
	}},
	{"authentication", "authentication", true, []row{harmless("auth_type auth_pass", "the cluster's key replaces VRRP's authentication")}},
	{"auth_hmac", "auth_hmac", true, []row{harmless("key active_key time_window anti_replay mode", "the cluster's key replaces VRRP's authentication")}},
	{"track_group", "track_group", true, []row{harmless("group[]", "see `track_group` at the top level")}},
	{"garp_group", "garp_group", true, []row{harmless("garp_interval gna_interval interface interfaces[]", "the enclosing block gets a note")}},
	{"bfd_instance", "bfd_instance", true, []row{
		harmless(`source_ip neighbor_ip neighbour_ip min_rx min_tx idle_tx multiplier passive ttl hoplimit max_hops multihop
			weight vrrp checker`, "the enclosing block gets a note"),
	}},
	{"SSL", "SSL", false, []row{
		converted("certificate key", "`tls` of HTTPS checks"),
		harmless("ca", "keepalived does not verify servers either"),
		task("password", "checkd reads no encrypted key; store it without a password"),
	}},
	{"virtual_server", "virtual_server", false, []row{
		converted("real_server{} protocol ip_family", "`servers`, `protocol` and `ipv6`"),
		converted("lb_algo lvs_sched flag-1 flag-2 flag-3 sh-port sh-fallback mh-port mh-fallback ops", "`scheduler`, `flags` and `one_packet`"),
		converted("lb_kind", "`forward`"),
		converted("persistence_timeout persistence_granularity persistence_engine", "`persistent`, `netmask` and `persistence_engine`"),
		converted("quorum hysteresis quorum_up quorum_down", "`quorum`, `hysteresis` and alerts"),
		converted("sorry_server sorry_server_lvs_method", "`fallback`"),
		harmless("hashed nat_mask", "they have no effect in keepalived either"),
		named("omega", "no script runs for each server when checkd stops; use an alert with `on = \"stop\"`"),
		named("ha_suspend", "all directors check the real servers, even standbys; let the servers admit each director"),
		named("sorry_server_inhibit", "checkd chooses itself whether an idle fallback stays in the table with weight 0; `checkd table` shows it"),
		refused("laddr_group_name syn_proxy", dpvs),
	}},
	{"virtual_server and real_server", "virtual_server real_server", false, []row{
		converted("weight lvs_method inhibit_on_failure", "`weight`, `forward`, and `quiesce` or `end_connections`"),
		converted("connect_timeout virtualhost", "`timeout` and `host` of the checks"),
		converted("smtp_alert snmp_name", "an alert, and the service's `name`"),
	}},
	{"real_server", "real_server", false, []row{
		converted("uthreshold lthreshold notify_up notify_down", "`upper`, `lower` and alerts"),
		converted("TCP_CHECK{} HTTP_GET{} SSL_GET{} SMTP_CHECK{} DNS_CHECK{} UDP_CHECK{} PING_CHECK{} MISC_CHECK{}", "a check"),
		task("BFD_CHECK{} FILE_CHECK{}", "the server counts as up unless another check fails; use a check that runs a program"),
	}},
	{"Servers and checkers", "virtual_server real_server MISC_CHECK " + connectingCheckers, false, []row{
		converted("delay_loop retry", "`interval` and `fall`"),
		converted("delay_before_retry", "`retry_interval`"),
		harmless("warmup", "checkd spreads the checks over their interval"),
		namedIf(IfOff, "alpha", "a new server always waits for its first check, which needs no setting"),
	}},
	{"All checkers", "MISC_CHECK " + connectingCheckers, false, []row{namedIf(IfOn, "log_all_failures", logsChanges)}},
	{"All checkers except MISC_CHECK", connectingCheckers, false, []row{
		converted("connect_ip connect_port connect_timeout bindto bind_if fwmark", "`address`, `port`, `timeout`, `source`, `interface` and `mark`"),
		namedIf(IfAboveZero, "bind_port", "checks use any source port; let the servers accept all source ports"),
	}},
	{"HTTP_GET and SSL_GET", "HTTP_GET SSL_GET", false, []row{
		converted("url{} nb_get_retry virtualhost", "one check for each URL, `fall` and `host`"),
		harmless("enable_sni", "the virtual host is always the server name"),
		harmless("tls_compliant", "it only changes how a finished check closes"),
		named("sni_name", "the virtual host is the server name; set `host` of the check"),
		namedIf(IfOldHTTP, "http_protocol", "checks speak HTTP/1.1; try them with `checkd check --probe`"),
		namedIf(IfOff, "fast_recovery", "all URLs are checked in each interval; to delay a server's return, raise `rise`"),
	}},
	{"url", "url", false, []row{
		converted("path digest status_code virtualhost regex regex_no_match regex_options", "`path`, `md5`, `status`, `host`, `expect` and `reject`"),
		harmless("regex_stack tls_compliant", "they do not change the result"),
		namedIf(IfAboveZero, "regex_min_offset regex_max_offset", "the pattern may match anywhere in the body; anchor it"),
	}},
	{"SMTP_CHECK", "SMTP_CHECK", false, []row{converted("host{} helo_name", "one check for each host, and `helo`")}},
	{"DNS_CHECK", "DNS_CHECK", false, []row{converted("name type", "the keys of the same names")}},
	{"UDP_CHECK", "UDP_CHECK", false, []row{
		converted("payload require_reply", "`payload`, `reply` and `expect_hex`"),
		namedIf(IfAboveZero, "min_reply_length max_reply_length", "a reply of any length passes; describe it with `expect_hex`"),
	}},
	{"MISC_CHECK", "MISC_CHECK", false, []row{converted("misc_path misc_timeout misc_dynamic user", "`run`, `timeout`, `load` and `user`")}},
	{"BFD_CHECK", "BFD_CHECK", false, []row{harmless("name alpha", "the enclosing block gets a note")}},
	{"FILE_CHECK", "FILE_CHECK", false, []row{harmless("track_file weight", "the enclosing block gets a note")}},
}
