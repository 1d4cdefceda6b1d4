// Package keepalived reads the virtual servers of keepalived.conf. The reference is
// keepalived.conf(5) of version 2.2.7.
//
// What must hold: every statement is taken or gets a remark. The reader marks the
// statements that it uses and reports all others, so it needs no list of them.
// Unbalanced braces and unusable values are errors, although keepalived only warns.
package keepalived
