package seal_test

import (
	"testing"

	"saru/internal/seal"
	"saru/test/lib/fixture/sealtest"
)

// A test checks this, because a benchmark would not fail.
func TestOnlyTheCipherAllocates(t *testing.T) {
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		t.Fatal(err)
	}
	s, o := seal.NewSealer(keys, "p"), seal.NewOpener(keys, "p")
	plain, sealed, opened := make([]byte, 1400), make([]byte, 0, 1500), make([]byte, 0, 1500)
	got := testing.AllocsPerRun(100, func() {
		sealed, _ = s.Seal(sealed[:0], plain)
		if opened, _, _, err = o.Open(opened[:0], sealed); err != nil {
			t.Fatal(err)
		}
	})
	if sealing, opening, _ := sealtest.CountCipherAllocs(t); got != sealing+opening {
		t.Errorf("sealing and opening allocate %v times, want %v", got, sealing+opening)
	}
}
