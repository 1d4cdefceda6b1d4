/* Bob Jenkins' lookup3 (public domain), which nftables and partition/bucket.go use. */
#pragma once

#include "packet.h"

/* One step of lookup3's mix, and one of its final. */
#define MIX(x, y, z, bits) (x -= z, x ^= __builtin_rotateleft32(z, bits), z += y)
#define FINAL(x, y, bits) (x ^= y, x -= __builtin_rotateleft32(y, bits))

/* The key is added in blocks of three words, so that it needs no memory. */
struct jhash {
	__u32 a, b, c;
};

INLINE struct jhash begin_hash(__u32 words, __u32 seed)
{
	__u32 start = 0xdeadbeef + 4 * words + seed;

	return (struct jhash){ start, start, start };
}

/* Adds a block that is not the last. */
INLINE void mix_block(struct jhash *h, __u32 x, __u32 y, __u32 z)
{
	__u32 a = h->a + x, b = h->b + y, c = h->c + z;

	MIX(a, b, c, 4);
	MIX(b, c, a, 6);
	MIX(c, a, b, 8);
	MIX(a, b, c, 16);
	MIX(b, c, a, 19);
	MIX(c, a, b, 4);
	*h = (struct jhash){ a, b, c };
}

/* Adds the last block, whose unused words are 0, and returns the hash. */
INLINE __u32 finish_hash(const struct jhash *h, __u32 x, __u32 y, __u32 z)
{
	__u32 a = h->a + x, b = h->b + y, c = h->c + z;

	FINAL(c, b, 14);
	FINAL(a, c, 11);
	FINAL(b, a, 25);
	FINAL(c, b, 16);
	FINAL(a, c, 4);
	FINAL(b, a, 14);
	FINAL(c, b, 24);
	return c;
}
