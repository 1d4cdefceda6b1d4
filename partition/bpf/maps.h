/* What the maps that the daemon shares with the programs have in common. */
#pragma once

#include "packet.h"

#define MAX_BUCKETS 4096

#define MAP(name, kind, entries, key_type, value_type, flags) \
	struct {                                              \
		__uint(type, BPF_MAP_TYPE_##kind);            \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
	} name SEC(".maps")

/* This key is in a map, where it needs no store to the stack. */
__u32 zero;

/* Returns the only element of an array. */
INLINE void *element(void *array)
{
	return bpf_map_lookup_elem(array, &zero);
}
