// Package ssh runs saru's commands on other nodes, through the operator's ssh. 'saru push' and
// 'saru rekey' use it, so that only those who may log in can change a node. The cluster's key
// gives no such right.
//
// What must hold:
//
//   - A host never becomes an option of ssh, and an argument never becomes code of the remote shell.
//   - Secrets travel on standard input, never in arguments.
//   - ssh keeps the terminal, so that it can ask about a host key or for a password. Callers
//     therefore run one command at a time.
//   - What a node prints is bounded, and cannot send commands to the terminal.
package ssh
