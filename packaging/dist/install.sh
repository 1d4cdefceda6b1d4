#!/bin/sh
# Installs what packaging/dist/files lists, or with -u removes it. It needs no Go.
# NATIVE is a folder with the programs for this machine, if BIN has another's.
set -eu
: "${DESTDIR=}" "${PREFIX=/usr/local}" "${SYSCONFDIR=/etc}" "${BIN=bin}" "${NATIVE=$BIN}"
umask 022

paths() { sed -E "s,/usr/(sbin/(saru|syncd|checkd)|libexec/saru/|share/doc/),$PREFIX/\1,g" "$1"; }
manual() { awk -f packaging/dist/manual.awk "$1"; }
in_bash() { "$NATIVE/${1#cmd/}" completion bash; }
in_zsh() { "$NATIVE/${1#cmd/}" completion zsh; }
in_fish() { "$NATIVE/${1#cmd/}" completion fish; }

# The installed pages share one folder. A link to source code becomes its path.
links() {
	sed -Ez 's,\]\(docs/,](,g
		s,\]\(\.\./([A-Z]+\.md),](\1,g
		s,\]\((\.\./)?packaging/(monitoring|compose|claim|[a-z]+\.toml),](examples/\2,g
		s,\[([^][]*)\]\(\.\./([^)]*)\),\1 (`\2` in the source),g' "$1"
}

# The pages of internals stay one folder below the others.
inner() {
	sed -Ez 's,\]\(\.\./\.\./([A-Z]+\.md),](../\1,g
		s,\[([^][]*)\]\(\.\./\.\./([^)]*)\),\1 (`\2` in the source),g' "$1"
}

# Calls its argument with the mode, filter, source and place of each file.
each() {
	grep -v '^#' packaging/dist/files | while read -r mode filter pattern place; do
		case $pattern in
		\$BIN/*) pattern=$BIN/${pattern#*/} ;;
		esac
		for source in $pattern; do
			case $place in
			*%*) to=${place%\%*}${source##*/}${place#*\%} ;;
			*) to=$place ;;
			esac
			case $to in
			usr/*) "$1" "$mode" "$filter" "$source" "$DESTDIR$PREFIX/${to#*/}" ;;
			etc/*) "$1" "$mode" "$filter" "$source" "$DESTDIR$SYSCONFDIR/${to#*/}" ;;
			esac
		done
	done
}

# The rename lets a running daemon keep its old program.
put() {
	[ -e "$3" ] || return 0
	echo "$4"
	mkdir -p "${4%/*}"
	"$2" "$3" >"$4.new"
	chmod "$1" "$4.new"
	mv -f "$4.new" "$4"
}

remove() { rm -f "$4"; }

if [ "${1-}" = -u ]; then
	each remove
	for ours in "$DESTDIR$PREFIX/share/doc/saru" "$DESTDIR$PREFIX/libexec/saru"; do
		[ ! -d "$ours" ] || find "$ours" -type d -empty -delete
	done
	exit
fi
for program in cmd/*; do
	program=$BIN/${program#cmd/}
	[ -x "$program" ] || { echo "$program is not there: run 'make build' first" >&2; exit 1; }
done
each put
mkdir -p "$DESTDIR$SYSCONFDIR/saru"
