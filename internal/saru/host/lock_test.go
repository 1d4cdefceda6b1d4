package host

import (
	"errors"
	"testing"

	"saru/test/testnet"
)

func TestOnlyASaruWithKernelStateKeepsOthersOut(t *testing.T) {
	machine := testnet.NewNamespace(t)
	start := func(who string, ns testnet.Namespace, hasKernelState bool, want error) (unlock func()) {
		err := testnet.Within(ns, func() (err error) {
			unlock, err = Lock(hasKernelState)
			return err
		})
		if !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", who, err, want)
		}
		return unlock
	}
	defer start("a witness", machine, false, nil)()
	defer start("another cluster's witness", machine, false, nil)()
	stop := start("a director", machine, true, nil)
	start("a second director", machine, true, errSecondSaru)
	start("a witness beside the director", machine, false, errSecondSaru)
	defer start("a director in another namespace", testnet.NewNamespace(t), true, nil)()
	stop()
	defer start("the director after a stop", machine, true, nil)()
}
