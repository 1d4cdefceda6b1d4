package main

import (
	"testing"

	"saru/test/fixture/clitest"
	"saru/test/released"
)

func TestReleasedCommands(t *testing.T) {
	released.CheckOffered(t, "commands", clitest.ListCommands(command()))
}

func TestReleasedExitStatuses(t *testing.T) { clitest.CheckReleasedExitStatuses(t, command) }
