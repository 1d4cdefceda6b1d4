#!/bin/sh
# Prints the version, in a form that dpkg and rpm put in the right order. Run it in the
# top folder of the source. The number is in one file, and tags do not count.
#
#   1.2.0             the commit that wrote this number, or a source archive without .git
#   1.2.0+3.g1a2b3c4  three commits later
#
# Uncommitted changes add "+dirty" to the second form.
set -eu
file=internal/daemon/cli/VERSION
number=$(cat $file)
# An archive may have been unpacked inside another project's repository.
if [ ! -e .git ] || ! commit=$(git rev-parse --short HEAD 2>/dev/null); then
	echo "$number"
	exit
fi
# A commit that only moved the file did not write the number.
release=$(git log --follow -M100% --diff-filter=AM --format=%H -- $file | sed -n 1p)
count=$(git rev-list --count "$release..HEAD")
git diff --quiet HEAD && dirty= || dirty=+dirty
# In a shallow clone the oldest commit seems to have written every file.
if [ "$count$dirty" = 0 ] && git rev-parse -q --verify HEAD^ >/dev/null; then
	echo "$number"
else
	echo "$number+$count.g$commit$dirty"
fi
