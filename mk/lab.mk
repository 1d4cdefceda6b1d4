# What the tests, the demonstration and the measurements need: Debian packages, the
# guests' kernels, the released programs, and the kernel module.

# Debian packages that the tests and the demo run: the real servers, the
# peers, the emulator.
PACKAGES := qemu-system-x86 busybox-static xz-utils nftables ipvsadm iproute2 kmod \
            nginx-light redis-server curl iputils-ping keepalived lsb-base tcpdump procps bird2 frr
# And what the kernel module is built with, where it is built; the peers that
# are measured beside us.
lab-files bench compare kmod kmod-test kmod-debug kmod-deb: PACKAGES += gcc make binutils sparse
kmod-deb: PACKAGES += dkms dpkg-dev
bench bench-peers: PACKAGES += conntrackd conntrack
bench bench-checks bench-checkd e2e: PACKAGES += ldirectord

# What the BPF programs are compiled with.
BPF_PACKAGES := clang-14 llvm-14 libbpf-dev linux-libc-dev

# The kernels that the module can be built for.
MODULE_KERNELS := 6.1 6.12

##@ Prepare the lab

.PHONY: deps
deps: ## install the Debian packages that tests and demo need (as root)
	@test/install.sh $(PACKAGES)

.PHONY: released
released: ## the programs of each release, below .cache, for the tests of upgrades
	$(GO) test -count=1 -run '^TestBinaries$$' ./test/released

# One step after another, since apt allows one user at a time.
.PHONY: lab-files
lab-files: deps
	@for kernel in $(KERNELS); do $(GO) run ./test/lab/cmd/lab fetch --kernel $$kernel || exit; done
	@for kernel in $(filter $(MODULE_KERNELS),$(KERNELS)); do MAKEFLAGS= kmod/check.sh $$kernel || exit; done

# Fills Go's cache with the packages of the tests. The suite then only links them, and
# no test builds a release while others run in real time.
.PHONY: compile
compile: build
	@$(GO) list -export -test $(TESTS) >/dev/null
	@$(MAKE) --no-print-directory released

fetch-%: deps
	@$(GO) run ./test/lab/cmd/lab fetch --kernel $*

##@ BPF programs and the kernel module

.PHONY: bpf
bpf: ## compile the BPF programs; their objects are committed
	@test/install.sh $(BPF_PACKAGES)
	test/bpf.sh

.PHONY: bpf-check
bpf-check: ## fail if a committed BPF object is not what its source compiles to
	@test/install.sh $(BPF_PACKAGES)
	test/bpf.sh -check

.PHONY: kmod
kmod: deps ## build the kernel module for Debian's 6.1 and 6.12, warnings are errors
	$(MAKE) -C kmod check

.PHONY: kmod-test
kmod-test: deps build ## the module's tests in a guest of each kernel
	$(MAKE) -C kmod test

.PHONY: kmod-debug
kmod-debug: KERNEL = 6.12
kmod-debug: deps build ## the module's tests on a kernel with KASAN, lockdep and kmemleak, built here first, which takes long (KERNEL=6.12|6.1)
	test/lab/debug-kernel.sh $(KERNEL)
	$(MAKE) -C kmod test KERNELS=$(KERNEL)-debug TIMEOUT=2h

.PHONY: kmod-deb
kmod-deb: deps ## the module's Debian package for DKMS, built and installed in a root of its own
	$(MAKE) -C kmod deb deb-test
