package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// A testPackage is a package with tests. "go list" fills the exported fields.
type testPackage struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string

	binary  string
	tests   []string        // tests, examples and fuzz targets, as the binary lists them
	virtual map[string]bool // those that run in virtual time
}

// build finds the packages of each step and compiles their tests below tmp, once
// for all places. No compiler then competes with tests in real time.
func build(ctx context.Context, steps []step, tmp string) error {
	all := map[string]*testPackage{}
	for i, s := range steps {
		// -export compiles the packages, also those without tests.
		out, err := output(ctx, "", "go", append([]string{"list", "-export", "-json"}, s.patterns...)...)
		if err != nil {
			return err
		}
		for dec := json.NewDecoder(strings.NewReader(out)); dec.More(); {
			var p testPackage
			if err := dec.Decode(&p); err != nil {
				return fmt.Errorf("go list: %w", err)
			}
			if len(p.TestGoFiles)+len(p.XTestGoFiles) == 0 {
				continue
			}
			if all[p.ImportPath] == nil {
				all[p.ImportPath] = &p
			}
			steps[i].packages = append(steps[i].packages, all[p.ImportPath])
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.NumCPU())
	for _, p := range all {
		g.Go(func() error { return p.compile(ctx, tmp) })
	}
	return g.Wait()
}

func (p *testPackage) compile(ctx context.Context, tmp string) error {
	p.binary = filepath.Join(tmp, p.ImportPath+".test")
	// Without symbols, as "go test" links what it runs. "make lint" runs vet.
	if _, err := output(ctx, "", "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", p.binary, p.ImportPath); err != nil {
		return err
	}
	list, err := output(ctx, p.Dir, p.binary, "-test.list=^(Test|Example|Fuzz)")
	if err != nil {
		return err
	}
	p.tests = strings.Fields(list)
	p.virtual, err = inVirtualTime(p.Dir, slices.Concat(p.TestGoFiles, p.XTestGoFiles))
	return err
}

// output runs a program in dir and returns its standard output.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var out, messages bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &messages
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd, err, &messages)
	}
	return out.String(), nil
}
