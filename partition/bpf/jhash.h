/* Bob Jenkins' lookup3 (public domain), which nftables and partition/bucket.go use. */
#pragma once

#include "packet.h"

/* One step of lookup3's mix, and one of its final. */
#define MIX(x, y, z, bits) (x -= z, x ^= __builtin_rotateleft32(z, bits), z += y)
#define FINAL(x, y, bits) (x ^= y, x -= __builtin_rotateleft32(y, bits))

/* Room for two IPv6 addresses and two ports, in blocks of three words. Unused words are 0. */
struct key {
	__u32 word[12];
};

INLINE __u32 jhash(const struct key *key, __u32 words, __u32 seed)
{
	__u32 a = 0xdeadbeef + 4 * words + seed, b = a, c = a;

#pragma unroll
	for (int i = 0; i < 12; i += 3) {
		a += key->word[i];
		b += key->word[i + 1];
		c += key->word[i + 2];
		if (i + 3 >= words)
			break;
		MIX(a, b, c, 4);
		MIX(b, c, a, 6);
		MIX(c, a, b, 8);
		MIX(a, b, c, 16);
		MIX(b, c, a, 19);
		MIX(c, a, b, 4);
	}
	FINAL(c, b, 14);
	FINAL(a, c, 11);
	FINAL(b, a, 25);
	FINAL(c, b, 16);
	FINAL(a, c, 4);
	FINAL(b, a, 14);
	FINAL(c, b, 24);
	return c;
}
