package main

import (
	"testing"

	"saru/test/fixture/clitest"
)

func TestManualPageMatchesTheCommands(t *testing.T) {
	clitest.CheckManual(t, "../../packaging/man/syncd.8", rootCommand())
}

func TestCommandsFindDaemonDespiteBrokenConfiguration(t *testing.T) {
	clitest.CheckBrokenConfig(t, rootCommand, []string{"status"}, []string{"conns"}, []string{"trace"}, []string{"resync"})
}
