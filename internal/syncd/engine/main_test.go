package engine

import (
	"testing"
	"time"

	"go.uber.org/goleak"

	"saru/test/fixture/syncdtest"
)

var (
	vip         = syncdtest.VIP
	realA       = syncdtest.RealA
	realB       = syncdtest.RealB
	tcp         = syncdtest.TCP
	template    = syncdtest.Template
	must        = syncdtest.Must
	testKeys    = syncdtest.Keys
	firstPacket = syncdtest.FirstPacket
)

const deferTest = 20 * time.Millisecond

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
