#!/bin/sh
# Runs a command whose apt sees one Debian suite of the machine's mirror, and nothing else.
# The package lists are kept in .cache/apt/SUITE, and are fetched again after a day.
# The machine's own sources and lists are not touched.
# Usage: test/debian-apt.sh SUITE COMMAND [ARGUMENT...]
# Example: test/debian-apt.sh bullseye apt-get download linux-kbuild-5.10
set -eu
if [ $# -lt 2 ]; then
	echo "usage: $0 SUITE COMMAND [ARGUMENT...]" >&2
	exit 2
fi
suite=$1
shift
state=$(realpath -m "$(dirname "$0")/../.cache/apt/$suite")

# shellcheck disable=SC2016 # apt's syntax
mirror() { apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1; }

update() {
	[ -n "$(mirror)" ] || apt-get update -qq
	echo "deb [arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(mirror) $suite main" >"$state/sources.list"
	: >"$state/status"
	# The machine's settings for proxies stay in force, since apt reads them after this file.
	cat >"$state/apt.conf" <<-END
		Dir::Etc::SourceList "$state/sources.list";
		Dir::Etc::SourceParts "$state/empty";
		Dir::Etc::Preferences "$state/empty/preferences";
		Dir::Etc::PreferencesParts "$state/empty";
		Dir::State "$state";
		Dir::State::status "$state/status";
		Dir::Cache "$state/cache";
		APT::Architecture "amd64";
		APT::Sandbox::User "root";
		Acquire::Languages "none";
	END
	# The second file removes the machine's hooks, which would act on the machine's state.
	printf '#clear APT::Update;\n#clear DPkg;\n' >"$state/no-hooks.conf"
	APT_CONFIG=$state/apt.conf apt-get -c "$state/no-hooks.conf" --error-on=any -qq update
	touch "$state/updated"
}

mkdir -p "$state/lists/partial" "$state/cache" "$state/empty"
(
	flock 9
	[ -n "$(find "$state" -maxdepth 1 -name updated -mtime 0)" ] || update >&2
) 9>"$state/lock"
APT_CONFIG=$state/apt.conf exec "$@"
