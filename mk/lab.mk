# What the tests and the measurements need: Debian packages, the
# guests' kernels, the released programs, and the kernel module.

# The Debian packages of "make test": the emulator, and the tools that set up and show a director.
QUICK_PACKAGES := qemu-system-x86 xz-utils kmod procps iproute2 nftables ipvsadm
# The other tests also run real servers and the peers.
PACKAGES := $(QUICK_PACKAGES) busybox-static iptables \
            nginx-light redis-server curl iputils-ping keepalived lsb-base tcpdump bird2 frr openssl
# And what the kernel module is built with, where it is built; the peers that
# are measured beside us.
lab-files bench-compare kmod kmod-debug kmod-deb: PACKAGES += gcc libc6-dev make binutils sparse
kmod-deb: PACKAGES += dkms dpkg-dev
bench-peers: PACKAGES += conntrackd conntrack
bench-proxy: PACKAGES += haproxy wrk ethtool

# What the BPF programs are compiled with.
BPF_PACKAGES := clang-14 llvm-14 libbpf-dev linux-libc-dev

##@ Prepare

.PHONY: deps
deps: ## install the Debian packages of the tests and the measurements, as root
	@test/scripts/install.sh $(PACKAGES)

.PHONY: released
released: ## build the programs of the newest release, in .cache/released
	$(GO) test -count=1 -run '^TestBinaries$$' ./test/lib/released

# One step after another, since apt allows one user at a time.
.PHONY: quick-lab-files lab-files
FETCH_KERNELS = for kernel in $(KERNELS); do $(GO) run ./test/cmd/lab fetch --kernel $$kernel || exit; done
quick-lab-files:
	@test/scripts/install.sh $(QUICK_PACKAGES)
	@$(FETCH_KERNELS)

lab-files: deps
	@$(FETCH_KERNELS)
	@for kernel in $(filter $(MODULE_KERNELS) $(MODULE_KERNELS:=-debug),$(KERNELS)); do MAKEFLAGS= kmod/check.sh $$kernel || exit; done

fetch-%: deps
	@$(GO) run ./test/cmd/lab fetch --kernel $*

##@ BPF programs and the kernel module

.PHONY: bpf
bpf: ## compile the BPF programs; their objects are committed
	@test/scripts/install.sh $(BPF_PACKAGES)
	test/scripts/bpf.sh

.PHONY: bpf-check
bpf-check: ## fail if a committed BPF object is not what its source compiles to
	@test/scripts/install.sh $(BPF_PACKAGES)
	test/scripts/bpf.sh -check

.PHONY: kmod
kmod: deps ## build the kernel module for Debian's 6.1 and 6.12, warnings are errors
	$(MAKE) -C kmod check

# mk/tests.mk has the recipe.
kmod-test: ## the module's tests, in guests with each kernel that it can be built for

.PHONY: kmod-debug
kmod-debug: KERNEL = 6.12
kmod-debug: deps ## the module's tests on a kernel with KASAN, lockdep and kmemleak, built here first, which takes long (KERNEL=6.12|6.1)
	test/scripts/debug-kernel.sh $(KERNEL)
	$(MAKE) kmod-test KERNELS=$(KERNEL)-debug LAB_TIMEOUT=2h

.PHONY: kmod-deb
kmod-deb: deps ## the module's Debian package for DKMS, built and installed in a root of its own
	$(MAKE) -C kmod deb deb-test
