#!/bin/bash
# Tries saru.target in a clean Debian root. With "boot" it becomes systemd, which runs this
# script again for the cases. They write /root/log, and /root/passed if all is well.
set -eu
units=/usr/lib/systemd/system
if [ "$1" = boot ]; then
	# systemd must not change the settings of the machine that runs the test.
	mount --bind -o ro /proc/sys /proc/sys
	mount -t sysfs -o ro sysfs /sys
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	cp bin/* /usr/sbin/
	cp released/* $units/
	cd /etc/systemd/system
	rm -rf ./*.wants $units/{sysinit,multi-user,sockets,timers}.target.wants /usr/lib/systemd/system-generators
	ln -s /dev/null modprobe@.service
	for daemon in saru syncd checkd; do
		mkdir $daemon.service.d
		printf '[Service]\nNotifyAccess=all\nWatchdogSec=0\nKillMode=mixed\n' >$daemon.service.d/standin.conf
	done
	printf '%s\n' '[Unit]' 'DefaultDependencies=no' 'SuccessAction=exit-force' 'FailureAction=exit-force' '[Service]' 'WorkingDirectory=/root' \
		'StandardOutput=file:/root/log' 'ExecStart=/root/target.sh cases' >cases.service
	exec env container=lab /usr/lib/systemd/systemd --unit=cases.service
fi

# Runs a command. When it returns, the daemons must have started (+) and stopped (-) in the
# given order.
expect() {
	: >/run/saru/order
	"${@:2}"
	[ "$(xargs </run/saru/order)" = "$1" ]
}
fails() { ! "$@"; }
none_failed() { [ -z "$(systemctl --failed --no-legend)" ]; }
configure() {
	rm -f /etc/saru/*
	for daemon; do echo good >"/etc/saru/$daemon.toml"; done
}
boot() {
	systemctl stop multi-user.target
	systemctl start multi-user.target
	while systemctl list-jobs --no-legend | grep saru; do sleep 0.1; done
}
up='+checkd +syncd +saru' down='-saru -syncd -checkd'
trap 'systemctl --no-pager status saru.target "saru-target-*" saru syncd checkd' ERR
set -Ex
mkdir -p /run/saru /etc/saru

: A released installation, whose services were enabled one by one, is upgraded.
configure saru syncd checkd
expect "$up" systemctl enable --now checkd syncd saru
cp -r installed/usr /
expect "" ./postinst configure 0.0.0
expect "$down" systemctl stop saru.target
expect "$up" boot
expect "$down $up" systemctl restart saru.target
expect "$down" systemctl disable --now saru.target
expect "" boot

: The target alone controls all three.
expect "$up" systemctl enable --now saru.target
expect "" systemctl start saru.target
expect "$down $up" systemctl restart saru.target
expect "$down" systemctl stop saru.target
expect "$up" boot

: A start hides the files and their copies from other users, and leaves the target of a link alone.
touch /etc/saru/saru.toml.old /etc/shared
ln -s /etc/shared /etc/saru/checkd.toml.link
chmod 644 /etc/saru/*
chown nobody /etc/saru/s*.toml
expect "$down $up" systemctl restart saru.target
[ "$(stat -c '%U %a' /etc/saru/*.{toml,old} | uniq | xargs) $(stat -c %a /etc/shared)" = "root 640 644" ]
rm /etc/saru/*.{old,link}

: Each service works alone.
expect "-syncd +syncd" systemctl restart syncd
expect "-checkd" systemctl stop checkd
expect "+checkd" systemctl start saru.target
expect "-syncd" systemctl stop syncd
expect "-saru -checkd $up" systemctl restart saru.target
expect "$down" systemctl stop saru.target
expect "+syncd" systemctl start syncd
expect "-syncd" systemctl stop saru.target

: A director has only saru.
configure saru
expect "+saru" boot
expect "-saru +saru" systemctl restart saru.target
expect "-saru" systemctl stop saru.target
expect "+saru" systemctl start saru.target
none_failed

: A daemon that is asked for by name still reports its missing file.
fails systemctl start syncd
expect "-saru +saru" systemctl restart saru.target
none_failed

: A drop-in names another file.
echo good >/etc/other.toml
printf '[Service]\nExecStart=\nExecStart=/usr/sbin/syncd run --log_facility - --config /etc/other.toml\n' \
	>/etc/systemd/system/syncd.service.d/other.conf
systemctl daemon-reload
expect "-saru +syncd +saru" systemctl restart saru.target
expect "-saru -syncd" systemctl stop saru.target
rm /etc/systemd/system/syncd.service.d/other.conf
systemctl daemon-reload

: A masked daemon is left out.
configure saru syncd checkd
systemctl mask checkd
expect "+syncd +saru" systemctl start saru.target
expect "-saru -syncd" systemctl stop saru.target
systemctl unmask checkd

: A start fails if a daemon does, or if there is none. The other daemons run.
echo bad >/etc/saru/syncd.toml
expect "+checkd +saru" fails systemctl start saru.target
expect "-saru -checkd" systemctl stop saru.target
configure
expect "" fails systemctl start saru.target

: A saved firewall is loaded even if nft refuses its copy of our tables, and only a start loads it.
printf 'table inet saru {\n\t[invalid type]\n}\ntable inet filter {\n}\n' >/etc/nftables.conf
fails systemctl start nftables
[ "$(nft list tables)" = "table inet filter" ]
sed -i /invalid/d /etc/nftables.conf
systemctl start nftables
systemctl stop nftables
[ -z "$(nft list tables)" ]

: A removal of the package stops everything.
configure saru syncd checkd
expect "$up" systemctl start saru.target
none_failed
rm -f /usr/sbin/policy-rc.d
expect "$down" ./prerm remove
fails systemctl is-active saru.target saru-target-stop

: A shutdown stops the daemons in order.
expect "$up" systemctl start saru.target
printf '[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n' >/etc/systemd/system/end.target
systemctl daemon-reload
expect "$down" systemctl start end.target
touch passed
