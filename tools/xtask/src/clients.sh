# SPDX-License-Identifier: GPL-2.0-only
# Compiles the test clients in directory $1 that match $2: see `clients` in payload.rs.
cd $1; mkdir -p out
on_nodes=/opt/conclave/clients
lib32=i386/usr/lib/i386-linux-gnu
libraries32="$lib32/libdlm_lt.so.3 $lib32/libc.so.6 $lib32/ld-linux.so.2"
for file in $2; do
	[ -e $file ] || continue
	program=out/${file%.c}
	[ -n "$(find . -maxdepth 1 -name '*.[ch]' -newer $program 2>&1)" ] || continue
	case $file in
	# Debian's libraries for i386 are only unpacked, and have package lists of their own.
	*32.c)
		if [ ! -e i386 ]; then
			(mkdir -p i386.part/lists/partial; cd i386.part
			 apt="apt-get -qq -o APT::Architecture=i386 -o APT::Architectures=i386 -o Dir::Cache=$PWD
				-o Dir::State::lists=$PWD/lists -o Dir::State::status=/dev/null"
			 $apt update
			 $apt download libc6 libc6-dev libdlm3
			 for package in *.deb; do dpkg-deb -x $package .; done
			 rm -rf lists *.bin *.deb)
			mv i386.part i386
		fi
		how="-m32 -nostdlib -no-pie -fno-pie -Ii386/usr/include/i386-linux-gnu
			-I/usr/include/i386-linux-gnu $lib32/crt1.o"
		with="$libraries32 -Wl,-rpath,$on_nodes,-dynamic-linker,$on_nodes/ld-linux.so.2" ;;
	# Neither headers nor library are in the root: they come out of their packages.
	cpg*.c | coro*.c)
		if [ ! -e libcorosync ]; then
			apt-get -qq update
			(mkdir -p libcorosync.part; cd libcorosync.part
			 apt-get -qq download libcorosync-common-dev libcpg4 libcpg-dev libcmap4 libcmap-dev \
				libquorum5 libquorum-dev libvotequorum8 libvotequorum-dev libcfg7 libcfg-dev libqb-dev
			 for package in *.deb; do dpkg-deb -x $package .; done)
			mv libcorosync.part libcorosync
		fi
		how='-isystem libcorosync/usr/include'
		with="-Wl,--allow-shlib-undefined,--as-needed $(echo libcorosync/usr/lib/*/lib*.so.?)" ;;
	plockload.c)
		if [ ! -e sqlite ]; then
			apt-get -qq update
			(mkdir -p sqlite.part; cd sqlite.part
			 apt-get -qq download libsqlite3-dev; dpkg-deb -x ./*.deb .)
			mv sqlite.part sqlite
		fi
		how='-isystem sqlite/usr/include' with="$(echo sqlite/usr/lib/*/libsqlite3.a) -lm" ;;
	lockpairs.c) how= with=-ldlm_lt ;;
	*) how= with='-ldlm -lpthread' ;;
	esac
	gcc -O2 -g -Wall -Wextra -Werror $how -o program.part $file $with
	mv program.part $program
done
[ "$2" = '*.c' ] || { mkdir -p runtime; exit; }
# Programs of packages that cannot be installed in the node image.
for wanted in ctdb:bin/ping_pong pacemaker-remote:sbin/pacemaker-remoted; do
	[ ! -e ${wanted##*/} ] || continue
	apt-get -qq update
	(mkdir -p package; cd package; apt-get -qq download ${wanted%:*}; dpkg-deb -x ./*.deb .)
	mv package/usr/${wanted#*:} .; rm -r package
done
# For the way back from Conclave's package, which replaces this one.
if [ ! -e dlm-controld.deb ]; then
	apt-get -qq update
	apt-get -qq download dlm-controld
	mv dlm-controld_*.deb dlm-controld.deb
fi
for program in out/*; do
	[ -e $(basename $program).c ] || rm -f $program
done
cp ping_pong out
rm -rf runtime; mkdir runtime
ldd out/* 2>/dev/null | grep -oE '/[^ :]+[.]so[^ :]*' | sort -u |
	xargs -r cp -L --parents -t runtime
cp $libraries32 pacemaker-remoted dlm-controld.deb out
