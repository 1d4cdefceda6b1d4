# SPDX-License-Identifier: GPL-2.0-only
# make            builds ip_vs_user_sync.ko for the running kernel
# make KDIR=...   for the kernel whose headers are there
# make check      for Debian's 6.1 and 6.12, warnings are errors
# make deb        the Debian package with the source for DKMS, into ../out
# make deb-test   installs it where the headers of both kernels are
# make test       check, and the tests in a guest of each; the lab's debug kernels
#                 (KERNELS=6.12-debug) need a longer TIMEOUT
KDIR    ?= /lib/modules/$(shell uname -r)/build
KERNELS ?= 6.1 6.12
LOADS   ?= 25
TIMEOUT ?= 15m

.PHONY: all modules modules_install clean check test deb deb-test
all: modules

# Type information is for BPF programs, needs pahole, and is not used here.
modules modules_install clean:
	$(MAKE) -C $(KDIR) M=$(CURDIR) CONFIG_DEBUG_INFO_BTF_MODULES= $@

deb:
	./deb.sh

deb-test:
	./deb-test.sh $(KERNELS)

check:
	./check.sh $(KERNELS)

# A guest takes both cores: one at a time.
test: check
	cd .. && go build -o bin/ ./test/lab/cmd/lab
	cd .. && for k in $(KERNELS); do \
		in="$(CURDIR)/../bin/lab run --kernel $$k --timeout $(TIMEOUT) --"; \
		CGO_ENABLED=0 go test -v -count=1 -timeout $(TIMEOUT) -exec "$$in" \
			./ipvs/usersync -usync.loads=$(LOADS) || exit 1; \
		CGO_ENABLED=0 go test -v -count=1 -timeout $(TIMEOUT) -exec "$$in" \
			-p 1 ./internal/syncd ./internal/syncd/source -run 'TestModule|TestFirstPacketIsHeld' || exit 1; \
	done
