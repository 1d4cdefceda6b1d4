# Debian roots, and the files that tests ask for with need.Prepared.

# Minimal Debian roots, below .cache. The -lvs one has the programs that saru replaces, -bird has BIRD, and -nft has nft.
root-bookworm-lvs: IN_ROOT = keepalived heartbeat ldirectord net-tools
root-bookworm-proxy: IN_ROOT = haproxy openssl keepalived
root-bookworm-bird: IN_ROOT = bird2
root-bookworm-nft root-trixie-nft: IN_ROOT = nftables
root-bookworm-ansible: IN_ROOT = ansible-core python3-apt needrestart
root-bookworm-database: IN_ROOT = postgresql patroni python3-etcd etcd-server etcd-client curl
root-bookworm-machine: IN_ROOT = linux-image-amd64 e2fsprogs zstd udev ifupdown netbase nftables ipvsadm ethtool
# test/lib/machinelab/disk.sh makes a smaller initrd than the kernel's package would.
root-bookworm-machine: export INITRD = No
root-%:
	@test/scripts/debian-root.sh $* $(IN_ROOT)

# A minimal root, and the layer with the lab's tools that test/scripts/in-debian.sh puts on it.
tools-%:
	@test/scripts/in-debian.sh $* ''

# Consul, from the last Debian release that has it.
.PHONY: consul
consul: .cache/consul/usr/bin/consul
.cache/consul/usr/bin/consul:
	mkdir -p .cache/consul
	cd .cache/consul && '$(CURDIR)/test/scripts/debian-apt.sh' bullseye apt-get -qq download consul=1.8.7+dfsg1-2+b3 && dpkg -x consul_*.deb .

# The nft of Debian 11, 12 and 13.
.PHONY: nft-releases
nft-releases: .cache/nft/bullseye/nft .cache/nft/bookworm/nft .cache/nft/trixie/nft
.cache/nft/%/nft:
	test/scripts/debian-nft.sh $* $(@D)

# The emulator, the kernels, the programs and the tests of the arm64 guests.
.PHONY: files-for-arm64
files-for-arm64: programs-arm64 .cache/arm64/bookworm .cache/arm64/trixie
	@test/scripts/install.sh qemu-system-arm xz-utils
	rm -rf out/test-arm64
	GOARCH=arm64 $(GO) build -ldflags -s -o out/test-arm64/ ./test/cmd/lab
	GOARCH=arm64 $(GO) test -c -vet=off -ldflags -s -o out/test-arm64/ ./test/suites/realipvs ./internal/daemon/program ./partition/bpf
	cp -R bin/arm64 out/test-arm64/bin
.cache/arm64/%: test/suites/arm64/root.sh
	@test/scripts/install.sh kmod
	$< $* $@

# All packages. rpmbuild runs in a throwaway root, which has no network for Go's modules.
.PHONY: packages-for-tests
packages-for-tests: build root-bookworm root-trixie
	rm -rf out/test-packages
	test/scripts/in-debian.sh bookworm rpm make dist GO=go DIST=out/test-packages LEVEL=1

# The Debian package, uncompressed because an emulated director unpacks it.
.PHONY: package-for-guides
package-for-guides: root-bookworm root-bookworm-lvs root-bookworm-proxy root-bookworm-bird
	rm -f out/test-guides/*.deb
	$(MAKE) deb DIST=out/test-guides LEVEL=0

# The emulator, the disk and the uncompressed package of the whole machines.
.PHONY: files-for-machines
files-for-machines: .cache/machine/disk
	@test/scripts/install.sh qemu-system-x86 qemu-utils iproute2 procps
	rm -rf out/test-machines
	$(MAKE) deb DIST=out/test-machines LEVEL=0

.cache/machine/disk: test/lib/machinelab/disk.sh | root-bookworm-machine
	@test/scripts/install.sh e2fsprogs
	unshare --mount --pid --net --fork --kill-child $< .cache/roots/bookworm-machine $(@D)

# The next three targets each keep what one test has made, for tests that cannot make it in their own
# place. The three tests also run by their declarations, and then keep nothing. A test that skips
# writes nothing, so each target first removes what an earlier run has kept.

# The files that installing the package adds to each root.
.PHONY: layers-for-guides
layers-for-guides: package-for-guides
	rm -rf $(filter-out %@clone,$(wildcard out/test-guides/layers/*))
	SARU_TEST_PREPARED=$< $(GO) test -count=1 -run '^TestPackageInstallsInDirectorsRoots$$' ./test/suites/guides \
		-layers '$(CURDIR)/out/test-guides/layers'

# The files that "make install" in a clone adds to a root.
.PHONY: layer-from-clone
layer-from-clone: build
	rm -rf out/test-guides/layers/*@clone
	SARU_TEST_PREPARED=$< $(GO) test -count=1 -run '^TestCloneBuildsAndInstallsAsDocumented$$' ./test/suites/guides \
		-layers '$(CURDIR)/out/test-guides/layers'

# What three directors with all daemons answer, for the browser. A guest is too slow for that.
.PHONY: console-recording
console-recording: build fetch-6.1
	rm -rf out/console/recording
	SARU_LAB_ACCEL=icount $(GO) test -count=1 -timeout 1h -run '^TestConsoleShowsRealSyncdAndCheckd$$' \
		-exec '$(CURDIR)/bin/lab run --smp 1 --kernel 6.1 --timeout 1h --out $(CURDIR)/out/console/recording --env SARU_TEST_PREPARED=build --' \
		./test/suites/console -record /lab/out
