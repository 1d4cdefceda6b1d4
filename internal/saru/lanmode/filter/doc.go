// Package filter opens the packet filter that share.backend selects, and adapts it to the engine. It
// also makes the choice of backend "auto". The filters themselves are partition/nft, partition/bpf and
// partition/queue.
package filter
