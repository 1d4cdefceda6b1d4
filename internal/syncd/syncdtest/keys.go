package syncdtest

import "saru/internal/seal"

// Keys is the keyring of all nodes.
var Keys = func() *seal.Keyring {
	kr, err := seal.ParseKeyring([]byte(OldKey))
	if err != nil {
		panic(err)
	}
	return kr
}()

// The keys of Rotation.
const (
	OldKey = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
	NewKey = "/wECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
)

// Rotation is the procedure of docs/operating.md: what the key file holds
// before, and after each of its steps on all nodes.
var Rotation = []string{
	OldKey,
	OldKey + "\n" + NewKey + "\nseed " + OldKey,
	NewKey + "\n" + OldKey + "\nseed " + OldKey,
	NewKey + "\nseed " + OldKey,
}
