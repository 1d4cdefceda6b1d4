package program

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// CheckOwnership returns a RefusedError if Run would refuse the command now. It returns nil otherwise,
// and if ctx ends while a disk stalls.
func (c Command) CheckOwnership(ctx context.Context) error {
	var refusal error
	check := func() {
		if user, err := LookupCredential(c.User); err == nil {
			refusal = c.checkOwnershipAs(user)
		}
	}
	if !callOrAbandon(ctx, check) {
		return nil
	}
	return refusal
}

func (c Command) checkOwnershipAs(user *syscall.Credential) error {
	isRoot := user == nil && os.Geteuid() == 0 || user != nil && user.Uid == 0
	if !isRoot {
		return nil
	}
	// Without a working folder no relative path can be run.
	dir, _ := syscall.Getwd()
	f := fileFinder{dir: dir, searchPath: c.searchPath()}
	f.addCommand(c.Args)
	for _, path := range f.paths {
		if err := checkPath(path); err != nil {
			return err
		}
	}
	return nil
}

// searchPath returns the program's PATH.
func (c Command) searchPath() (path string) {
	for _, v := range c.environment() {
		if value, isPath := strings.CutPrefix(v, "PATH="); isPath {
			path = value
		}
	}
	return path
}

var (
	shellPattern       = regexp.MustCompile(`^(a|ba|da|k|z)?sh$`)
	interpreterPattern = regexp.MustCompile(`^(python|perl|ruby|php|node|lua|tclsh|expect)[\d.]*$`)
	// shellTextOptionPattern matches -c, also beside other letters.
	shellTextOptionPattern = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	// optionValuePattern matches a word that may be an option's value, and is hardly code.
	optionValuePattern = regexp.MustCompile(`^[\w.:=-]*$`)
	// wrappers run the program that follows their own arguments.
	wrappers = strings.Fields("busybox chrt env flock ionice nice nohup setsid stdbuf sudo taskset timeout")
	// sudoUserPattern matches the option by which sudo gives root's rights up.
	sudoUserPattern = regexp.MustCompile(`^(-[A-Za-z]*u|--user)`)
)

// A fileFinder lists the files whose code a command line runs: the program, its interpreter, and what
// the line hands to a shell, an interpreter or a wrapper. It does not look into scripts.
type fileFinder struct {
	dir, searchPath string
	// paths are absolute and not cleaned, because ".." may follow a link.
	paths []string
}

func (f *fileFinder) addCommand(words []string) {
	if len(words) == 0 {
		return
	}
	path := f.findProgram(words[0])
	if path == "" {
		return
	}
	// A script may name itself as its interpreter.
	if !slices.Contains(f.paths, path) {
		f.paths = append(f.paths, path)
		line, _ := readFirstLine(path)
		if interpreter, isScript := bytes.CutPrefix(line, []byte("#!")); isScript {
			f.addCommand(strings.Fields(string(interpreter)))
		}
	}
	switch name, args := filepath.Base(path), words[1:]; {
	case shellPattern.MatchString(name):
		f.addShellArgs(args)
	case interpreterPattern.MatchString(name):
		f.addScript(args)
	case slices.Contains(wrappers, name):
		f.addWrapped(name, args)
	}
}

// addScript adds the first argument that names a file. Behind code or a module, files are mere data.
func (f *fileFinder) addScript(args []string) {
	for _, arg := range args {
		_, err := os.Lstat(f.makeAbsolute(arg))
		isOption := strings.HasPrefix(arg, "-")
		switch {
		case !isOption && (err == nil || filepath.IsAbs(arg)):
			f.paths = append(f.paths, f.makeAbsolute(arg))
			return
		case arg == "-m", !isOption && !optionValuePattern.MatchString(arg):
			return
		}
	}
}

func (f *fileFinder) addShellArgs(args []string) {
	i := slices.IndexFunc(args, shellTextOptionPattern.MatchString)
	if i < 0 || i == len(args)-1 || slices.ContainsFunc(args[:i], func(arg string) bool { return strings.Contains(arg, "/") }) {
		f.addScript(args)
		return
	}
	text, parameters := args[i+1], args[i+2:]
	for _, c := range SplitShellText(text) {
		if len(c.Words) == 0 {
			continue
		}
		switch name, rest := c.Words[0], c.Words[1:]; {
		case name == "cd" && len(rest) == 1:
			f.dir = f.makeAbsolute(rest[0])
		case name == ".", name == "source":
			f.addScript(rest)
		// A conversion runs an edited copy of the script in $0 in this way.
		case name == "eval" && strings.Contains(text, "$0"):
			f.addScript(parameters[:min(1, len(parameters))])
		case name == "$0":
			f.addCommand(parameters)
		case (name == "$1" || name == "$@") && len(parameters) > 1:
			f.addCommand(parameters[1:])
		default:
			f.addCommand(c.Words)
		}
	}
}

// addWrapped takes the first argument that can name a program.
func (f *fileFinder) addWrapped(wrapper string, args []string) {
	for i, arg := range args {
		isRootNamed := i+1 < len(args) && args[i+1] == "root"
		if wrapper == "sudo" && sudoUserPattern.MatchString(arg) && !isRootNamed {
			return
		}
		// flock's first path is its lock.
		if isExecutable(f.findProgram(arg)) || filepath.IsAbs(arg) && wrapper != "flock" {
			f.addCommand(args[i:])
			return
		}
	}
}

// findProgram returns "" for a name that is not in PATH, such as a builtin of the shell, and for
// one whose beginning only a shell knows, such as $HOME/check.
func (f *fileFinder) findProgram(name string) string {
	if strings.IndexAny(name, "$~<") == 0 {
		return ""
	}
	if strings.Contains(name, "/") {
		return f.makeAbsolute(name)
	}
	for _, dir := range filepath.SplitList(f.searchPath) {
		if path := f.makeAbsolute(filepath.Join(dir, name)); isExecutable(path) {
			return path
		}
	}
	return ""
}

func (f *fileFinder) makeAbsolute(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return f.dir + "/" + path
}

func isExecutable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0
}
