package nl

import (
	"testing"

	"github.com/vishvananda/netlink"
)

func TestOrderOfRulesDecides(t *testing.T) {
	const local, main, l3mdev, ours, other = 255, 254, 0, 20, 21
	for _, c := range []struct {
		tables []int
		want   bool
	}{
		{[]int{local, l3mdev, main}, true},
		{[]int{other, local, ours, main}, true},
		{[]int{l3mdev, local, main}, false},
		{[]int{ours, local, main}, false},
		{[]int{main}, false},
	} {
		var rules []netlink.Rule
		for _, table := range c.tables {
			rules = append(rules, netlink.Rule{Table: table})
		}
		if got := looksUpLocalFirst(rules, ours); got != c.want {
			t.Errorf("tables %v: %v", c.tables, got)
		}
	}
}
