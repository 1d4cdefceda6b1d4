package nft_test

import (
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"saru/partition"
	"saru/partition/nft"
)

// A filter is what the tests ask of every backend.
type filter interface {
	Arm(n uint64) error
	Confirm(n uint64) error
	Apply(d nft.Desired) error
	Settle(b *partition.Set, d time.Duration) error
	Verify() (bool, error)
	Reset() error
	Replan(partition.Plan) error
	Prepare(from, to partition.Plan) error
	Enter(partition.Stage) error
	Stats() (nft.Stats, error)
	Buckets() ([]nft.BucketStats, error)
	Close() error
}

// A backend opens a filter.
type backend func(nft.Config) (filter, error)

// openFilter is the backend under test.
var openFilter backend = openRules

func openRules(cfg nft.Config) (filter, error) { return nft.Open(cfg) }

func byRules(d *director) bool {
	_, is := d.filter.(*nft.Filter)
	return is
}

// commonTests hold for every backend.
var commonTests = []func(*testing.T){
	TestPackets, TestPacketsThroughIPVS, TestPacketsOfTwoShares, TestDivide, TestPing,
	TestFragments, TestFragmentFlood, TestDatagramSizes, TestPathMTU,
	TestOwnMAC, TestBroadcastFrame, TestForeignMAC, TestDefaultDeny,
	TestBackstop, TestResetsAreKeptBack, TestResetsOfIPv6AreKeptBack, TestClasses, TestSuperseded, TestBuckets,
	TestResetIsDelayed, TestRefusalsAndProbesAreNotDelayed,
	TestLeaseLapses, TestConfirmLate,
	TestChange, TestChangeSparesOthers, TestChangeKeepsConnections,
}

// passes runs tests with this backend, as subtests of their own names.
func (open backend) passes(t *testing.T, tests ...func(*testing.T)) {
	openFilter = open
	defer func() { openFilter = openRules }()
	for _, test := range tests {
		_, name, _ := strings.Cut(runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name(), ".Test")
		t.Run(name, test)
	}
}

// deleteIngress deletes the first of two judgements, if the backend makes two.
func (d *director) deleteIngress() {
	if !byProgram(d) {
		d.run("nft delete chain inet saru ingress")
	}
}
