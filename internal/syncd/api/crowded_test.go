package api

import (
	"strings"
	"testing"
)

func TestGrowingTableIsJudgedByItsLimit(t *testing.T) {
	counts := ConnectionCounts{Mirror: 40_000, Buckets: 256}
	if w := counts.CrowdedWarning(1 << 12); !strings.Contains(w, "4096 buckets") {
		t.Errorf("a table that stops at 4,096 buckets: %q", w)
	}
	if w := counts.CrowdedWarning(1 << 20); w != "" {
		t.Errorf("a table that can grow enough: %q", w)
	}
}
