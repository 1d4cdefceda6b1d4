package guest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// aptSource is a place where apt looks for packages.
type aptSource struct {
	// suite is a suite of the machine's Debian mirror, or empty for the machine's own sources.
	suite string
}

// run runs one of apt's programs in dir and returns its standard output.
func (s aptSource) run(ctx context.Context, dir, program string, args ...string) (string, error) {
	argv := append([]string{program}, args...)
	if s.suite != "" {
		root, err := moduleRoot()
		if err != nil {
			return "", fmt.Errorf("find test/debian-apt.sh: %w", err)
		}
		argv = append([]string{filepath.Join(root, "test", "debian-apt.sh"), s.suite}, argv...)
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, lastLines(stderr.Bytes(), 5))
	}
	return string(out), nil
}

// findKernel returns the release of a series that the lab boots, and its packages.
func (s aptSource) findKernel(ctx context.Context, series string) (release string, packages []string, err error) {
	// A fresh machine has no package lists.
	for _, update := range []bool{false, true} {
		if update {
			if _, err := s.run(ctx, "", "apt-get", "-q", "update"); err != nil {
				return "", nil, err
			}
		}
		names, err := s.run(ctx, "", "apt-cache", "pkgnames", "linux-")
		if err != nil {
			return "", nil, err
		}
		if release, packages = chooseKernel(series, strings.Fields(names)); release != "" {
			return release, packages, nil
		}
	}
	if s.suite == "" {
		return "", nil, fmt.Errorf("apt has no Linux %s, add a Debian 12 source with it", series)
	}
	return "", nil, fmt.Errorf("the suite %s has no Linux %s", s.suite, series)
}

// kernelPackage matches the packages that can hold a kernel, and captures the release.
// The flavours cloud and rt do not match.
var kernelPackage = regexp.MustCompile(`^linux-(?:image|binary-unsigned)-([0-9].*[0-9]-amd64)(?:-unsigned)?$`)

// chooseKernel picks the newest release of a series among the names of packages. It
// prefers a release whose headers are offered too, since no module can be built for any
// other. The release is empty if the series has none.
func chooseKernel(series string, names []string) (release string, packages []string) {
	var all, withHeaders []string
	for _, name := range names {
		m := kernelPackage.FindStringSubmatch(name)
		if m == nil || !strings.HasPrefix(m[1], series+".") {
			continue
		}
		all = append(all, m[1])
		if slices.Contains(names, "linux-headers-"+m[1]) {
			withHeaders = append(withHeaders, m[1])
		}
	}
	if len(all) == 0 {
		return "", nil
	}
	if len(withHeaders) > 0 {
		all = withHeaders
	}
	release = slices.MaxFunc(all, compareVersions)
	switch {
	case slices.Contains(names, "linux-modules-"+release):
		// From 6.19 on the image is an empty package that depends on these.
		return release, []string{"linux-binary-unsigned-" + release, "linux-modules-" + release, "linux-base-" + release}
	case slices.Contains(names, "linux-image-"+release):
		return release, []string{"linux-image-" + release}
	}
	// Debian publishes the signed image some time after the unsigned one.
	return release, []string{"linux-image-" + release + "-unsigned"}
}

var digitsPattern = regexp.MustCompile(`[0-9]+`)

// compareVersions orders two versions by the numbers in them.
func compareVersions(a, b string) int {
	numbers := func(version string) (list []int) {
		for _, digits := range digitsPattern.FindAllString(version, -1) {
			n, _ := strconv.Atoi(digits) // A number that is too large becomes the largest int.
			list = append(list, n)
		}
		return list
	}
	return slices.Compare(numbers(a), numbers(b))
}
