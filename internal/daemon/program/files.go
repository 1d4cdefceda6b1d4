package program

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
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
	f := fileFinder{dir: dir, variables: map[string]string{}}
	f.assign(c.environment()...)
	f.addCommand(c.Args)
	for _, path := range f.paths {
		if err := checkPath(path); err != nil {
			return err
		}
	}
	return nil
}

var (
	shellPattern       = regexp.MustCompile(`^(a|ba|da|k|z)?sh$`)
	interpreterPattern = regexp.MustCompile(`^(python|perl|ruby|php|node|lua|tclsh|expect)[\d.]*$`)
	// shellTextOptionPattern matches -c, also beside other letters.
	shellTextOptionPattern = regexp.MustCompile(`^-[a-z]*c[a-z]*$`)
	// codeOptionPattern matches an interpreter's option for code or a module, as in "perl -ne" and "python -m".
	codeOptionPattern = regexp.MustCompile(`^-([a-z]*[cem]|[a-z]+E)$`)
	// optionValuePattern matches a word that may be an option's value, and is hardly code.
	optionValuePattern = regexp.MustCompile(`^[\w.:=-]*$`)
	// wrappers run the program that follows their own arguments.
	wrappers = strings.Fields("busybox chrt env flock ionice nice nohup runuser setsid stdbuf su sudo taskset timeout")
	// shellWrappers also take a shell's text behind -c.
	shellWrappers = strings.Fields("flock runuser su")
	// suValueOptionPattern matches the options of su and runuser whose value is no user.
	suValueOptionPattern = regexp.MustCompile(`^(-[a-z]*[cgGsw]|--command|--group|--shell)$`)
	// sudoUserPattern matches the option by which sudo gives root's rights up.
	sudoUserPattern = regexp.MustCompile(`^(-[A-Za-z]*u|--user)`)
)

// A fileFinder lists the files whose code a command line runs: the program, its interpreter, and what
// the line hands to a shell, an interpreter or a wrapper. It does not look into scripts.
type fileFinder struct {
	dir string
	// variables has the environment, and what the command line has assigned so far.
	variables map[string]string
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
		f.addFiles(path)
		line, _ := readFirstLine(path)
		if interpreter, isScript := bytes.CutPrefix(line, []byte("#!")); isScript {
			f.addCommand(strings.Fields(string(interpreter)))
		}
	}
	switch name, args := filepath.Base(path), words[1:]; {
	case shellPattern.MatchString(name):
		f.addShellArgs(args)
	case interpreterPattern.MatchString(name):
		if i := slices.IndexFunc(args, codeOptionPattern.MatchString); i >= 0 {
			args = args[:i]
		}
		f.addScript(args)
	case strings.HasSuffix(name, "awk") && slices.Contains(args, "-f"):
		f.addScript(args[slices.Index(args, "-f"):])
	case name == "run-parts" && len(args) > 0:
		f.addFiles(args[len(args)-1] + "/*")
	case (name == "su" || name == "runuser") && namesOtherUser(args):
	case slices.Contains(wrappers, name):
		f.addWrapped(name, args)
	}
}

// addFiles adds a file, and all that it matches as a pattern.
func (f *fileFinder) addFiles(pattern string) {
	// A malformed pattern is a plain name.
	matches, _ := filepath.Glob(f.makeAbsolute(pattern))
	f.paths = append(append(f.paths, f.makeAbsolute(pattern)), matches...)
}

// addScript adds the first argument that names a file, and the folders of modules before it. Behind
// code or a script, files are mere data.
func (f *fileFinder) addScript(args []string) {
	for _, arg := range args {
		info, err := os.Stat(f.makeAbsolute(arg))
		switch {
		case strings.HasPrefix(arg, "-"):
		case err == nil && info.IsDir():
			f.addFiles(arg)
		case err == nil, filepath.IsAbs(arg):
			f.addFiles(arg)
			return
		case !optionValuePattern.MatchString(arg):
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
	f.addShellText(args[i+1], args[i+2:])
}

// addShellText follows the text of "sh -c". parameters begins with $0.
func (f *fileFinder) addShellText(text string, parameters []string) {
	for i, value := range parameters {
		f.variables[strconv.Itoa(i)] = value
	}
	for _, c := range SplitShellText(text) {
		var words []string
		for _, word := range c.Words {
			switch {
			case word == "$@" && len(parameters) > 0:
				words = append(words, parameters[1:]...)
			// A variable may hold a program with its arguments.
			case len(words) == 0 && strings.HasPrefix(word, "$"):
				words = strings.Fields(f.expand(word))
			default:
				words = append(words, f.expand(word))
			}
		}
		before := maps.Clone(f.variables)
		for _, assignment := range c.Assignments {
			f.assign(f.expand(assignment))
		}
		if len(words) == 0 {
			continue
		}
		switch name, rest := words[0], words[1:]; {
		case name == "cd" && len(rest) == 1:
			f.dir = f.makeAbsolute(rest[0])
		case name == ".", name == "source":
			f.addScript(rest)
		case name == "command":
			f.addCommand(rest)
		// A conversion runs an edited copy of the script in $0 in this way.
		case name == "eval" && strings.Contains(text, "$0"):
			f.addScript(parameters[:min(1, len(parameters))])
		case c.Input != "" && shellPattern.MatchString(filepath.Base(name)) && !slices.ContainsFunc(rest, shellTextOptionPattern.MatchString):
			f.addCommand(append(words, f.expand(c.Input)))
		default:
			f.addCommand(words)
		}
		f.variables = before
	}
}

// assign takes words such as NAME=value.
func (f *fileFinder) assign(words ...string) {
	for _, word := range words {
		if name, value, isAssignment := strings.Cut(word, "="); isAssignment {
			f.variables[name] = value
		}
	}
}

// expand replaces the variables that are known.
func (f *fileFinder) expand(word string) string {
	return os.Expand(word, func(name string) string { return cmp.Or(f.variables[name], "$"+name) })
}

// addWrapped takes the first argument that can name a program.
func (f *fileFinder) addWrapped(wrapper string, args []string) {
	for i, arg := range args {
		rest := args[i+1:]
		_, err := os.Stat(arg)
		// flock creates its lock.
		isMissingProgram := filepath.IsAbs(arg) && err != nil && wrapper != "flock"
		switch {
		case isExecutable(f.findProgram(arg)), isMissingProgram:
			f.addCommand(args[i:])
			return
		case len(rest) == 0:
		case wrapper == "sudo" && sudoUserPattern.MatchString(arg) && rest[0] != "root":
			return
		case slices.Contains(shellWrappers, wrapper) && shellTextOptionPattern.MatchString(arg):
			f.addShellText(rest[0], nil)
			return
		case wrapper == "env" && arg == "-C":
			f.dir = f.makeAbsolute(rest[0])
		default:
			f.assign(arg)
		}
	}
}

// namesOtherUser reports whether su or runuser gives root's rights up.
func namesOtherUser(args []string) bool {
	for i, arg := range args {
		isValue := i > 0 && suValueOptionPattern.MatchString(args[i-1])
		if !strings.HasPrefix(arg, "-") && !isValue {
			return arg != "root"
		}
	}
	return false
}

// findProgram returns "" for a name that is not in PATH, such as a builtin of the shell, and for
// one whose beginning only a shell knows, such as $HOME/check.
func (f *fileFinder) findProgram(name string) string {
	if strings.IndexAny(name, "$~") == 0 {
		return ""
	}
	if strings.Contains(name, "/") {
		return f.makeAbsolute(name)
	}
	for _, dir := range filepath.SplitList(f.variables["PATH"]) {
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
