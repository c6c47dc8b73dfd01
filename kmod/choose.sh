#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
#
# choose.sh TREE RELEASE [BUILD]
#
# Prints how dlm.ko is built for the kernel RELEASE, whose headers are in TREE: rust-for-linux or
# own-runtime. If it cannot be built, prints the cause and the remedy on standard error, and exits
# with status 2 for an unsupported kernel, or 1 for something that can be installed.
set -eu

tree=$1 release=$2 build=${3:-}

# The series whose `kernel` crate the module is tested with.
rust_for_linux='7.2 7.3'

missing() {
	echo "conclave-dlm: $*" >&2
	exit 1
}

unsupported() {
	echo "conclave-dlm: kernel $release $1; boot $2, or keep the in-tree module" >&2
	exit 2
}

has() {
	grep -Eqx "CONFIG_($1)=[ym]" "$tree/.config"
}

# Succeeds if version $1 is older than version $2.
is_older() {
	! printf '%s\n' "$2" "$1" | sort -CV
}

# Requires at least version $3 of the program $2, whose package is $1.
require() {
	version=$($2 --version 2>/dev/null | cut -d' ' -f2)
	[ -n "$version" ] || missing "$1 is missing; install $1 $3 or later"
	! is_older "$version" "$3" || missing "$1 $version is too old; install $1 $3 or later"
}

# The metadata is usable only with the compiler that wrote it. ffi/bindgen.mk also reads the source
# of the kernel's bindings, which a headers package may omit.
has_rust_for_linux() {
	echo "$rust_for_linux" | grep -Fqw "$series" && [ -e "$tree/rust/libkernel.rmeta" ] &&
		[ -e "$tree/rust/bindings/bindings_generated.rs" ] &&
		grep -Fqa "$(${RUSTC:-rustc} --version)" "$tree/rust/libkernel.rmeta"
}

series=$(echo "${release%%[!0-9.]*}" | cut -d. -f1,2)
! is_older "$series" 6.12 || unsupported "is too old" "Linux 6.12 or later"
[ -e "$tree/.config" ] ||
	missing "the headers of kernel $release are missing; install linux-headers-$release"
if ! has 'X86_64|ARM64' || has CPU_BIG_ENDIAN; then
	unsupported "is for an unsupported processor" "an amd64 or arm64 kernel"
fi
! grep -qx CONFIG_DLM=y "$tree/.config" ||
	unsupported "has its DLM built in" "a kernel with CONFIG_DLM=m"
for option in CONFIGFS_FS CRYPTO_LIB_CHACHA20POLY1305; do
	has $option || unsupported "lacks CONFIG_$option" "a kernel with it"
done
require rustc "${RUSTC:-rustc}" 1.85
require bindgen "${BINDGEN:-bindgen}" 0.71

if [ -z "$build" ] && has_rust_for_linux; then
	build=rust-for-linux
fi
case ${build:=own-runtime} in
rust-for-linux) ;;
own-runtime)
	for option in PREEMPT_RT CFI CFI_CLANG RANDSTRUCT; do
		! has $option || unsupported "has CONFIG_$option, which is not supported" "a kernel without it"
	done
	library=${RUST_LIB_SRC:-$(${RUSTC:-rustc} --print sysroot)/lib/rustlib/src/rust/library}
	[ -e "$library/core/src/lib.rs" ] ||
		missing "the source of Rust's core library is not in $library; install rust-src"
	;;
*) missing "DLM_BUILD=$build is unknown; use rust-for-linux or own-runtime" ;;
esac
echo "$build"
