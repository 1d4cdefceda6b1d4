package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// hashTree returns a name for the contents of a source tree, together with the settings that
// change what its tests do. It needs no git, and changes that are not committed count.
// out is the folder for the guests' files, which may be in the tree.
func hashTree(tree fs.FS, out string, settings []string) (string, error) {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q\n", settings)
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && (name == out || !isSource(name, entry)):
			return fs.SkipDir
		case !isSource(name, entry) || !entry.Type().IsRegular():
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		isExecutable := info.Mode()&0o100 != 0
		fmt.Fprintf(hash, "%q %t %x\n", name, isExecutable, sha256.Sum256(text))
		return err
	})
	return fmt.Sprintf("%x", hash.Sum(nil)[:8]), err
}

// isSource reports whether an entry can change the tests. What is built cannot, and neither can
// an editor's hidden files or the log that "make test-long >log" leaves at the top.
func isSource(name string, entry fs.DirEntry) bool {
	switch {
	case strings.HasPrefix(entry.Name(), "."):
		return strings.Contains(name, "/testdata/")
	case path.Dir(name) != ".":
		return true
	case entry.IsDir():
		return name != "bin" && name != "out"
	}
	return path.Ext(name) == ".md" || slices.Contains([]string{"Makefile", "go.mod", "go.sum", "LICENSE", "NOTICE"}, name)
}
