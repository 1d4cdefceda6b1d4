package main

import (
	"testing"

	"saru/internal/cli/clitest"
	"saru/internal/released"
)

func TestReleasedCommands(t *testing.T) {
	released.Keep(t, "commands", clitest.Offers(command()))
}

func TestReleasedExitStatuses(t *testing.T) { clitest.ReleasedExitStatuses(t, command) }
