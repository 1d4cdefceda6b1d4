package report

import (
	"slices"
	"strings"
)

const (
	harmlessNotifyKeys = "instance group user timeout priority detach_after keepalived_roles repeat mail_server"
	harmlessAlertKeys  = "convention user on server after every limit"
)

// harmlessKeysByTable lists the keys of all three daemons whose values a report shows. A star
// stands for a check's name and for its protocol. Never add a key whose value is sent to a server,
// compared with its answer, or given to a program.
var harmlessKeysByTable = map[string]string{
	"":        "ldirectord maintenance_dir max_programs",
	"cluster": "name node bind join key_file role quorum voters weight ping listen peers gateway",
	"control": "socket metrics syncd checkd saru debug expect unmatched",

	"share": `id addresses interface sense method gather buckets mac mode prefer priorities failback failback_delay local routes rules
		nonlocal_bind accept next_hops backend xdp fast_path full_nat target fragments probe services probe_ports`,
	"share.inside": "interface address mac networks",
	"share.route":  "hold linger last_resort",
	"share.notify": harmlessNotifyKeys,
	"notify":       harmlessNotifyKeys,
	"timing":       "profile lease max_lease trust_ping delay reset_delay keep_connections",
	"track":        "name min_count max_count full_command match file interface connect interval retry_interval timeout rise fall user invert effect weight owner_only primary shares directors",

	"share.override":        "directors addresses interface routes rules failback failback_delay",
	"share.override.notify": harmlessNotifyKeys,

	"sync":   "node interface group peers key_file max_delay",
	"kernel": "source limit defer",
	"filter": "services except",
	"legacy": "interface group ports syncid version resend",

	"dns":           "servers interval hold",
	"timeouts":      "tcp tcp_fin udp",
	"mail":          "server",
	"alert":         harmlessAlertKeys,
	"service.alert": harmlessAlertKeys,
	"service": `name listen mark ipv6 protocol scheduler flags one_packet persistent netmask persistence_engine forward check port
		primary end_connections quiesce fail_open quorum hysteresis slow_start fallback servers`,
	"check.*":       "address port interval retry_interval timeout fall rise damping connects source interface mark proxy_protocol",
	"check.*.*":     "tries reply method host status follow http2 starttls type tcp udp arp convention load password_file secret_file",
	"check.*.*.tls": "verify server_name ca_file cert_file key_file alpn",
}

// harmlessJSONKeys lists the fields of status and events that have names. Those names are shown
// wherever they occur.
var harmlessJSONKeys = []string{"cluster", "node", "name", "version", "digest", "file", "interface"}

func isHarmlessKey(path []string) bool {
	table := slices.Clone(path[:len(path)-1])
	for i := 1; i < min(3, len(table)) && strings.EqualFold(table[0], "check"); i++ {
		table[i] = "*"
	}
	// The decoder ignores case too.
	keys := harmlessKeysByTable[strings.ToLower(strings.Join(table, "."))]
	return slices.Contains(strings.Fields(keys), strings.ToLower(path[len(path)-1]))
}

// namesSecretFile reports whether a key's value is a file whose content checks send.
func namesSecretFile(path []string) bool {
	key := strings.ToLower(path[len(path)-1])
	return key == "password_file" || key == "secret_file" || len(path) > 1 && strings.EqualFold(path[len(path)-2], "secret_files")
}
