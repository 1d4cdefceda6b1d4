// Package seal authenticates and encrypts everything that the daemons send
// each other.
//
// What must hold: no message is acted on unless it opens with a key of the cluster's keyring,
// no message opens twice, and a sealed message of one purpose (heartbeats, sync datagrams,
// ...) never opens as one of another purpose.
//
// docs/internals/formats.md, section 1, draws the sealed datagrams and streams, and says what is derived
// from a key and what a receiver refuses. The cipher is AES-SIV, so a machine that is restored from a
// snapshot reveals nothing by repeating its sequence numbers. restore.go makes it start anew, and
// upgrade.go has the format that nodes of 0.6.0 need.
//
// A keyring opens with every key and seals with the first, so keys can rotate without a gap. A
// daemon has one Keyring for its whole run, and a reload calls Replace on it. Everything that was
// made from that Keyring follows by itself, so no user of the keys can be forgotten.
//
// Limits: anyone with the key file is a member, and there is no forward secrecy. A
// restart loses the replay windows, so each protocol must check freshness itself.
// saru's heartbeats echo numbers, and syncd's records carry versions.
package seal
