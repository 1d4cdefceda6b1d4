package deferral

import (
	"testing"

	"go.uber.org/goleak"

	"saru/test/fixture/syncdtest"
)

var (
	vip         = syncdtest.VIP
	realA       = syncdtest.RealA
	realB       = syncdtest.RealB
	tcp         = syncdtest.TCP
	must        = syncdtest.Must
	firstPacket = syncdtest.FirstPacket
)

const synRecv = 3

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
