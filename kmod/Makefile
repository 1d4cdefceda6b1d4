# SPDX-License-Identifier: GPL-2.0-only
# make            builds ip_vs_user_sync.ko for the running kernel
# make KDIR=...   for the kernel whose headers are there
# make check      for Debian's 6.1 and 6.12, warnings are errors
# make deb        the Debian package with the source for DKMS, into ../out
# make deb-test   installs it where the headers of both kernels are
# make test       the tests in a guest of each, which is "make kmod-test" at the top
KDIR    ?= /lib/modules/$(shell uname -r)/build
KERNELS ?= 6.1 6.12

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

test:
	$(MAKE) -C .. kmod-test KERNELS='$(KERNELS)' $(if $(TIMEOUT),LAB_TIMEOUT=$(TIMEOUT)) \
		$(if $(LOADS),TESTS=./ipvs/usersync ARGS=-usync.loads=$(LOADS))
