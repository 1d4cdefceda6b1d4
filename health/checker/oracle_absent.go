//go:build !oracle

package checker

import (
	"errors"

	"saru/health"
)

// hasOracleDriver is false by default, because the driver's character tables are too large for every
// checkd to carry.
const hasOracleDriver = false

func (*session) checkOracle(*health.SQL) error {
	return localError{errors.New(`this checkd lacks the Oracle driver; build it with "GOFLAGS=-tags=oracle make build"`)}
}
