// Package seal authenticates and encrypts everything that the daemons send
// each other.
//
// What must hold: nothing is acted on that did not open with a key of the
// cluster's keyring, nothing opens twice, and a sealed message of one purpose
// (heartbeats, sync datagrams, ...) never opens as another.
//
// docs/formats.md, section 1, draws the sealed datagrams and streams, and says
// what is derived from a key and what a receiver refuses. No two Sealers ever
// share an AES key, since each has a random boot; so the sequence can be the
// nonce.
//
// A keyring opens with every key and seals with the first, so keys can rotate
// without a gap. A Sealer can change its key and stay the same boot, so a daemon
// may read its file anew while it works.
//
// Limits: whoever holds the key file is the cluster; there is no forward
// secrecy. A receiver that restarts has forgotten the replay windows, so a
// protocol on top must bind what it acts on to something fresh of its own
// (saru's heartbeats echo numbers, syncd's records carry versions).
package seal
