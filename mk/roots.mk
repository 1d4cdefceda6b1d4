# Debian roots, and the files that tests ask for with need.Prepared.

# Minimal Debian roots, below .cache. The -lvs one has the programs that saru replaces, and -bird has BIRD.
root-bookworm-lvs: IN_ROOT = keepalived heartbeat ldirectord net-tools
root-bookworm-bird: IN_ROOT = bird2
root-%:
	@test/debian-root.sh $* $(IN_ROOT)
