package nft

import (
	"testing"

	"github.com/google/nftables/binaryutil"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// The parsers of map elements handle any bytes, since another program may have written them.
func FuzzElements(f *testing.F) {
	for _, h := range []partition.Holding{partition.Foreign, partition.InMotion, partition.Ours} {
		code := binaryutil.BigEndian.PutUint32(uint32(int32(verdictFor(h))))
		data := append([]byte{8, 0, unix.NFTA_VERDICT_CODE, 0}, code...)
		if got, err := parseHolding(data); got != h || err != nil {
			f.Fatalf("%x: %v, %v; want %v", data, got, err, h)
		}
		f.Add(nativeUint32(255), data)
	}
	f.Add(nativeUint32(256), []byte{8, 0, unix.NFTA_VERDICT_CODE, 0, 0, 0, 0, 1})
	f.Add([]byte{1}, []byte{3, 0, 0, 0})
	filter := Filter{allBuckets: partition.FullSet(256)}
	f.Fuzz(func(t *testing.T, key, data []byte) {
		if b, err := filter.parseBucketKey(key); err == nil && !filter.allBuckets.Has(b) {
			t.Errorf("%x is bucket %d", key, b)
		}
		kind, err := parseVerdict(data)
		h, herr := parseHolding(data)
		if herr == nil && (err != nil || verdictFor(h) != kind) {
			t.Errorf("%x is held as %v; its verdict is %v, %v", data, h, kind, err)
		}
	})
}
