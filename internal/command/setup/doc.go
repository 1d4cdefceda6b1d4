// Package setup is 'saru init'. It makes the files of /etc/saru from a few answers, or from the
// configuration of the programs that saru replaces. It only connects these steps, in this order:
//
//	request   the flags, the questions on a terminal, and the lines that answer the operator
//	machine   looks at this director: its addresses, programs and users
//	read      the old program's files and the flags become a spec.Source
//	decide    the source becomes a spec.Cluster: the mode, the shares and the directors
//	render    the cluster becomes the text of the files
//	write     looks for likely mistakes, and puts the files into place
//	start     checks them, and starts the daemons or prints the steps from the old program
//
// Package spec has the values between the steps, and package script knows the operator's scripts.
// With --import, package transfer stands for read, decide and render. What 'saru push' needs too
// is in internal/command/configdir and internal/command/activate.
//
// What must hold:
//
//   - All directors get the same files, and a second run makes the same files again.
//   - A conversion, NAT and a server on the directors get one active director, unless a flag, an answer
//     or the present file asks for more (decide/mode).
//   - Without --force no existing file is changed. If one is in the way, nothing is written.
//   - A line that gave a working cluster in a release still succeeds. A likely mistake in it becomes
//     a task, and the files that it wrote then are not in the way (write).
//   - The key never appears in a command's arguments or on a terminal.
//   - An old setting that has an effect and is not converted gets a remark. A remark that needs
//     action is a task. Only one that names no difference may be a detail, which needs --verbose.
//   - Plan learns about the machine only through machine.Machine.
//
// A new flag is declared in cmd/saru/setup.go, and its field in request. Its rule goes into decide or a
// package below it, and a new key of the files into render. A further keyword of keepalived is parsed in
// read/vrrp; the comment of package read/keepalived has the steps.
package setup
