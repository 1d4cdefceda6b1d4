package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"go/token"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// A testPackage is a package with tests. "go list" fills the exported fields.
type testPackage struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string
	Module                    struct{ Path, Dir string }

	// tests has the names of the tests, examples and fuzz targets.
	tests []string
	// needs has the declarations of each test, by name.
	needs  map[string]needs
	binary string
}

// loadPackages finds the packages that the patterns match, and reads their tests.
func loadPackages(ctx context.Context, patterns ...string) (packages []*testPackage, err error) {
	out, err := commandOutput(ctx, "go", append([]string{"list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles,Module"}, patterns...)...)
	if err != nil {
		return nil, err
	}
	s := sourceIndex{files: token.NewFileSet(), packages: map[string]map[string]*function{}}
	for dec := json.NewDecoder(strings.NewReader(out)); dec.More(); {
		var p testPackage
		if err := dec.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		s.module, s.dir = p.Module.Path, p.Module.Dir
		if err := s.readTests(&p); err != nil {
			return nil, err
		}
		packages = append(packages, &p)
	}
	return packages, nil
}

// buildTests compiles the tests of the jobs below dir, once for all places. No compiler
// then competes with tests in real time.
func buildTests(ctx context.Context, jobs []job, dir string) error {
	// One command builds many packages, but their binaries' names must differ.
	var batches [][]string
	sameName := map[string]int{}
	for _, j := range jobs {
		if p := j.pkg; p.binary == "" {
			name := path.Base(p.ImportPath)
			i := sameName[name]
			if sameName[name]++; i == len(batches) {
				batches = append(batches, nil)
			}
			batches[i] = append(batches[i], p.ImportPath)
			p.binary = filepath.Join(dir, strconv.Itoa(i), name+".test")
		}
	}
	for i, batch := range batches {
		// Strip the symbols, as "go test" does. Skip vet, which "make lint" runs.
		args := []string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", filepath.Join(dir, strconv.Itoa(i)) + "/"}
		if _, err := commandOutput(ctx, "go", append(args, batch...)...); err != nil {
			return err
		}
	}
	return nil
}

// commandOutput runs a program and returns its standard output.
func commandOutput(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var out, messages bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &messages
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd, err, &messages)
	}
	return out.String(), nil
}
