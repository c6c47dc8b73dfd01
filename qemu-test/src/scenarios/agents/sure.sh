#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
# A fence agent that works, except once after /lab/broken was created. The scenario boots machines.
case "$*" in *metadata*) exec cat /lab/metadata.xml ;; esac
options=$(cat)
plug=$(echo "$options" | sed -n 's/^plug=//p')
case $options in
*action=off*)
	test ! -e /lab/broken || { rm /lab/broken; exit 1; }
	/lab/off "$plug"
	;;
*action=status*) test -e "/lab/$plug/cmand.pid" || exit 2 ;;
esac
