#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
#
# probes.sh COMPILER [OPTION...]
#
# Prints own_probes.h, which says what this kernel has. Version numbers would be wrong for vendors'
# backports. A feature is present if its expression compiles with its header.
set -eu

while read -r name header expression; do
	source="#include <linux/fs.h>
#include <linux/dlm.h>
#include <$header>
void probe(void) { (void)($expression); }"
	if echo "$source" | "$@" -w -fsyntax-only -x c - 2>/dev/null; then
		echo "#define HAS_$name"
	else
		echo "#undef HAS_$name"
	fi
done <<'END'
FILE_LOCK_CORE    linux/filelock.h            sizeof(struct file_lock_core)
HMAC_SHA256       crypto/sha2.h               hmac_sha256_usingrawkey
HRTIMER_SETUP     linux/hrtimer.h             hrtimer_setup
POSIX_CANCEL      linux/dlm_plock.h           dlm_posix_cancel
RELEASE_RECOVER   linux/dlm.h                 DLM_RELEASE_RECOVER
TASK_FRAG         net/sock.h                  offsetof(struct sock, sk_use_task_frag)
TCP_RTO_MAX       net/inet_connection_sock.h  offsetof(struct inet_connection_sock, icsk_rto_max)
TRACE_EVENTS      trace/events/dlm.h          &__tracepoint_dlm_ast, trace_dlm_ast(0, 0, 0, 0, 0, 0)
WQ_PERCPU         linux/workqueue.h           WQ_PERCPU
END
