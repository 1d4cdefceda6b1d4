#!/bin/sh
# Installs the package in a clean Debian root. Then upgrades a released one to it, and
# removes and purges it.
set -eux
files() { find /etc /usr | sort; }
enabled() { systemctl is-enabled "$1" 2>/dev/null || true; }
conffile=/etc/NetworkManager/conf.d/saru.conf
files >/tmp/before

version=$(dpkg-deb --field new.deb Version)

dpkg --install new.deb
[ "$(enabled saru.target)" = disabled ]
systemd-analyze verify --man=no saru.target saru-target-start.service saru-target-stop.service
for daemon in saru syncd checkd; do
	[ "$($daemon version)" = "$daemon $version" ]
	[ "$(enabled $daemon)" = disabled ]
	[ -z "$(find /etc/rc?.d -name "S??$daemon")$(pidof $daemon)" ]
	systemd-analyze verify --man=no $daemon.service
	bash -c ". /usr/share/bash-completion/completions/$daemon && complete -p $daemon"
	zgrep -q '^\.TP' /usr/share/man/man8/$daemon.8.gz
	zgrep -q '^\.TP' /usr/share/man/man5/$daemon.toml.5.gz
done
status=0
saru 2>/tmp/said || status=$?
[ $status = 2 ]
grep "saru init" /tmp/said
dpkg --purge saru

# A question would fail the upgrade, because there is no terminal.
dpkg --install old.deb
dpkg --install new.deb
[ -z "$(sed '/^#/d' $conffile)" ]
dpkg --purge saru

dpkg --install old.deb
ip link add eth0 up type veth peer name eth1
ip address add 10.9.0.2/24 dev eth0
saru init --address 10.9.0.100:80 --servers 10.9.0.21 --peers 10.9.0.3
sha256sum /etc/saru/* >/tmp/mine
systemctl enable saru
echo '# mine' >>$conffile

# If the conffile has changed since the release, dpkg asks about the edit. The option keeps the edited file.
apt-get install -y -o Dpkg::Options::=--force-confold ./new.deb
[ "$(saru version)" = "saru $version" ]
[ "$(enabled saru) $(enabled syncd)" = "enabled disabled" ]
ls /etc/rc2.d/S??saru
systemctl enable saru.target
dpkg --install new.deb
[ "$(enabled saru.target) $(enabled syncd)" = "enabled enabled" ]

apt-get remove -y saru
[ ! -e /usr/sbin/saru ]
grep '# mine' $conffile

apt-get purge -y saru
sha256sum --check /tmp/mine
rm -r /etc/saru
files | diff /tmp/before -
