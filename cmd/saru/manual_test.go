package main

import (
	"testing"

	"saru/test/fixture/clitest"
)

func TestManual(t *testing.T) { clitest.CheckManual(t, "../../packaging/man/saru.8", command()) }

// Whoever has just broken the configuration can still look at the cluster and drain.
func TestCommandsWithABrokenConfiguration(t *testing.T) {
	clitest.CheckBrokenConfig(t, command,
		[]string{"status"}, []string{"events"}, []string{"buckets"}, []string{"explain", "icmp", "198.51.100.7", "10.9.0.100"},
		[]string{"weight", "50"}, []string{"drain"}, []string{"undrain"}, []string{"freeze"}, []string{"unfreeze"})
}
