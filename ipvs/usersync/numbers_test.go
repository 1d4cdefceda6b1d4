package usersync

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// headerEnums returns the constants of each enum in the module's header, in order.
func headerEnums(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("../../kmod/ip_vs_user_sync.h")
	if err != nil {
		t.Fatal(err)
	}
	code := regexp.MustCompile(`(?s)/\*.*?\*/`).ReplaceAllString(string(text), "")
	found := map[string][]string{}
	for _, m := range regexp.MustCompile(`(?s)enum (\w+) \{(.*?)\}`).FindAllStringSubmatch(code, -1) {
		for _, name := range regexp.MustCompile(`\w+`).FindAllString(m[2], -1) {
			if !strings.HasPrefix(name, "__") {
				found[m[1]] = append(found[m[1]], name)
			}
		}
	}
	return found
}

// specNames returns the attributes of a set of the netlink specification, in
// order.
func specNames(t *testing.T, set string) []string {
	t.Helper()
	text, err := os.ReadFile("../../kmod/ipvs_sync.yaml")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(text), "\n    name: "+set+"\n")
	if !ok {
		t.Fatalf("no attribute set %s", set)
	}
	rest, _, _ = strings.Cut(rest, "\n  -\n")
	rest, _, _ = strings.Cut(rest, "\noperations:")
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^        name: (\S+)$`).FindAllStringSubmatch(rest, -1) {
		names = append(names, m[1])
	}
	return names
}

// The module's header, its specification and this package must have the same numbers.
func TestNumbersMatchModuleHeaderAndSpec(t *testing.T) {
	found := headerEnums(t)
	for enum, want := range map[string]map[string]int{
		"ipvs_sync_cmd": {"CMD_GET": cmdGet, "CMD_CREATE": cmdCreate, "CMD_DELETE": cmdDelete, "CMD_STATS": cmdStats, "CMD_EVENTS": cmdEvents},
		"ipvs_sync_attr": {
			"A_PAD": 1, "A_CONN": attrConn, "A_RESULTS": attrResults, "A_CPU": attrCPU, "A_SEQ": attrSeq, "A_DROPPED": attrDropped, "A_STATS": attrStats,
		},
		"ipvs_sync_conn_attr": {
			"CONN_PAD": 1, "CONN_PROTOCOL": connAttrProtocol, "CONN_CADDR": connAttrClientAddr, "CONN_CPORT": connAttrClientPort, "CONN_VADDR": connAttrVirtualAddr,
			"CONN_VPORT": connAttrVirtualPort, "CONN_FLAGS": connAttrFlags, "CONN_DADDR": connAttrDestAddr, "CONN_DPORT": connAttrDestPort, "CONN_STATE": connAttrState,
			"CONN_FWMARK": connAttrFWMark, "CONN_TIMEOUT": connAttrTimeout, "CONN_REMAINING": connAttrRemaining, "CONN_PKTS": connAttrPackets, "CONN_SEQ": connAttrSeq,
			"CONN_PE_NAME": connAttrPEName, "CONN_PE_DATA": connAttrPEData, "CONN_BOUND": connAttrBound, "CONN_KIND": connAttrEventKind, "CONN_STAMP": connAttrTimestamp,
			"CONN_COOKIE": connAttrCookie, "CONN_COMMANDED": connAttrDeletedByCommand, "CONN_EXPECT_PKTS": connAttrExpectedPackets,
		},
		"ipvs_sync_kind": {
			"KIND_NEW": int(KindNew), "KIND_STATE": int(KindState), "KIND_UPDATE": int(KindUpdate), "KIND_ADOPTED": int(KindAdopted), "KIND_EXPIRED": int(KindExpired),
		},
	} {
		if len(found[enum]) != len(want)+1 {
			t.Errorf("enum %s has %d constants, want %d", enum, len(found[enum]), len(want)+1)
		}
		for number, name := range found[enum] {
			if n := want[strings.TrimPrefix(name, "IPVS_SYNC_")]; n != number {
				t.Errorf("%s is %d in the header, %d here", name, number, n)
			}
		}
	}
	for set, enum := range map[string]string{"ipvs-sync": "ipvs_sync_attr", "conn": "ipvs_sync_conn_attr", "stats": "ipvs_sync_stats_attr"} {
		prefix := map[string]string{"ipvs-sync": "A", "conn": "CONN", "stats": "STATS"}[set]
		header := fmt.Sprint(found[enum][1:])
		var spec []string
		for _, name := range specNames(t, set) {
			spec = append(spec, "IPVS_SYNC_"+prefix+"_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_")))
		}
		if fmt.Sprint(spec) != header {
			t.Errorf("set %s of the specification is\n%v, the header has\n%v", set, spec, header)
		}
	}
}
