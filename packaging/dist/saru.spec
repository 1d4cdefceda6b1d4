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
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
	systemctl disable --now saru saru-sleep syncd checkd || :
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
%dir /etc/saru
/usr/share/doc/saru
