package queue

import (
	"testing"

	"go.uber.org/goleak"

	"saru/test/fixture/syncdtest"
)

var tcp = syncdtest.TCP

const established = 1

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
