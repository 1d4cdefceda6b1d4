# Installation and packages.

DESTDIR     ?=
PREFIX      ?= /usr/local
SYSCONFDIR  ?= /etc
BIN         ?= bin
DIST        ?= $(OUT)/dist
NATIVE      := $(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
ARCH        ?= $(NATIVE)

# packaging/dist/files lists what is installed and packed.
INSTALL = DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' SYSCONFDIR='$(SYSCONFDIR)' BIN='$(BIN)' NATIVE='$(BIN)' packaging/dist/install.sh

##@ Install and package

.PHONY: install
install: $(filter build,$(MAKECMDGOALS)) ## what "make build" made, units, scripts, documents; starts nothing (DESTDIR, PREFIX, SYSCONFDIR)
	@$(INSTALL)

.PHONY: uninstall
uninstall: ## remove what "make install" put there; configurations and keys stay
	@$(INSTALL) -u

programs-%: toolchain
	GOARCH=$* $(GO) build -ldflags '-s $(LINK_FLAGS)' -o bin/$*/ ./cmd/...
	@packaging/dist/licences.sh $(GO) >bin/$*/THIRD-PARTY

.PHONY: deb rpm tar
deb: module-deb ## Debian packages of the daemons and of the module, in out/dist (ARCH=amd64|arm64)
rpm: ## an rpm of the daemons, in out/dist; needs rpmbuild (ARCH)
tar: ## a tarball for /usr/local, in out/dist (ARCH)
deb rpm tar: programs-$(ARCH) programs-$(NATIVE)
	DIST='$(DIST)' BIN=bin/$(ARCH) NATIVE=bin/$(NATIVE) packaging/dist/package.sh $@ $(ARCH) $(VERSION)

.PHONY: image
image: programs-$(ARCH) ## a container image for podman and docker, in out/dist; needs apt, but no root (ARCH)
	DIST='$(DIST)' BIN=bin/$(ARCH) packaging/dist/image.sh $(ARCH) $(NATIVE) $(VERSION)

.PHONY: image-for-tests
image-for-tests:
	rm -rf out/test-image
	$(MAKE) image DIST=out/test-image

.PHONY: module-deb
module-deb:
	kmod/deb.sh '$(DIST)'

.PHONY: dist
dist: ## deb, rpm and tar for amd64 and arm64, and SHA256SUMS
	$(MAKE) deb rpm tar ARCH=amd64
	$(MAKE) deb rpm tar ARCH=arm64
	cd '$(DIST)' && sha256sum *.deb *.rpm *.tar.gz >SHA256SUMS
