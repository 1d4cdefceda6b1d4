// Package declared has a test for each way to declare a need.
package declared

import (
	"testing"

	"saru/test/need"
	"saru/test/testnet"
)

func newSite(t *testing.T) { need.IPVS(t, need.CountedClock) }

func TestUnit(t *testing.T)      {}
func TestRoot(t *testing.T)      { testnet.NewLAN(t, 1) }
func TestLong(t *testing.T)      { need.Long(t) }
func TestKernel(t *testing.T)    { need.Kernel(t, need.Plain); need.Target(t, "bound", need.Cluster) }
func TestFixture(t *testing.T)   { t.Run("subtest", newSite); need.AllCPUs(t) }
func TestCore(t *testing.T)      { newSite(t); need.EveryKernel(t); need.Long(t) }
func TestOverride(t *testing.T)  { newSite(t); need.Guest(t, need.Cluster); need.AllCPUs(t) }
func TestOwn1(t *testing.T)      { need.Guest(t, need.Dedicated) }
func TestOwn2(t *testing.T)      { need.Guest(t, need.Dedicated) }
func TestElsewhere(t *testing.T) { newSite(t); need.OnlyTarget(t, "bound") }
