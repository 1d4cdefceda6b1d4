# package.sh fills in the version, and appends the files.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost saru

Name: saru
Version: @VERSION@
Release: 1
Summary: Active-active LVS directors whose connections survive failovers
License: Apache-2.0 AND (GPL-2.0-only OR Apache-2.0) AND MPL-2.0 AND MIT AND BSD-3-Clause
AutoReqProv: no

%description
saru makes all LVS directors active behind one address. syncd mirrors their
connections. checkd checks the real servers. Run "saru init" to begin.

%install
cp -a %{staged}/. %{buildroot}

%post
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || :
	# This unit runs no process. Daemons that were started before it existed need it too.
	if systemctl --quiet is-active checkd.service syncd.service saru.service; then
		systemctl start saru-target-stop.service || :
	fi
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
	systemctl disable --now saru.target saru-sleep.service || :
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
%dir /etc/saru
%dir /usr/libexec/saru
/usr/share/doc/saru
