// SPDX-License-Identifier: GPL-2.0-only
/*
 * Compile probes. Kbuild compiles this file once for each HAS_ name, and defines the name in
 * own_probes.h if that succeeds. Version numbers would be wrong for vendors' backports.
 */
#ifdef HAS_HMAC_SHA256
#include <crypto/sha2.h>
void *probe = hmac_sha256_usingrawkey;
#endif

#ifdef HAS_HRTIMER_SETUP
#include <linux/hrtimer.h>
void *probe = hrtimer_setup;
#endif

#ifdef HAS_TCP_RTO_MAX
#include <net/inet_connection_sock.h>
int probe = offsetof(struct inet_connection_sock, icsk_rto_max);
#endif

#ifdef HAS_WQ_PERCPU
#include <linux/workqueue.h>
int probe = WQ_PERCPU;
#endif
