// SPDX-License-Identifier: GPL-2.0-only
/*
 * Load on a process group of corosync, for benches; group-load does the same to cmand.
 *
 *   cpgload latency COUNT [BYTES]   sends each message when the previous one is back, and prints
 *                                   percentiles of the round trip in µs: "P50 P90 P99"
 *   cpgload rate SECONDS [BYTES]    sends as fast as it may: prints how many came back in a second
 *   cpgload all SECONDS NODES       the same beside the processes of the other nodes: prints how
 *                                   many messages of all of them came in a second
 *
 * Messages have 64 bytes by default and go in agreed order. Exit status 0: the figures are printed.
 */
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

/* Messages sent before the ones that came are looked at: more does not make it faster. */
#define BURST 100

static char payload[1 << 20];
static size_t payload_length = 64;
static size_t senders = 1, members_now;
static long delivered;

static void deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid,
		    void *message, size_t length)
{
	(void)handle; (void)group; (void)node; (void)pid; (void)message; (void)length;
	delivered++;
}

static void change(cpg_handle_t handle, const struct cpg_name *group,
		   const struct cpg_address *members, size_t member_count,
		   const struct cpg_address *left, size_t left_count,
		   const struct cpg_address *joined, size_t joined_count)
{
	(void)handle; (void)group; (void)members;
	(void)left; (void)left_count; (void)joined; (void)joined_count;
	members_now = member_count;
}

static void check(cs_error_t error, const char *what)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: corosync's error %d\n", what, error);
		exit(1);
	}
}

static double seconds(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec + now.tv_nsec / 1e9;
}

/* False: corosync asks to wait. */
static int send_one(cpg_handle_t handle)
{
	struct iovec part = { payload, payload_length };
	cs_error_t error = cpg_mcast_joined(handle, CPG_TYPE_AGREED, &part, 1);

	if (error == CS_ERR_TRY_AGAIN)
		return 0;
	check(error, "sending");
	return 1;
}

/* Waits until something can be taken, and takes all there is. */
static void take(cpg_handle_t handle, int timeout_ms)
{
	struct pollfd file = { .events = POLLIN };

	check(cpg_fd_get(handle, &file.fd), "waiting");
	if (timeout_ms)
		poll(&file, 1, timeout_ms);
	cs_error_t error = cpg_dispatch(handle, CS_DISPATCH_ALL);
	if (error != CS_ERR_TRY_AGAIN)
		check(error, "taking messages");
}

static int compare(const void *a, const void *b)
{
	double x = *(const double *)a, y = *(const double *)b;

	return (x > y) - (x < y);
}

static int latency(cpg_handle_t handle, long count)
{
	double *times = calloc(count, sizeof(*times));

	if (!times)
		return 1;
	for (long i = 0; i < count; i++) {
		double begin = seconds();
		long before = delivered;

		while (!send_one(handle))
			take(handle, 1);
		while (delivered == before)
			take(handle, 1000);
		times[i] = seconds() - begin;
	}
	qsort(times, count, sizeof(*times), compare);
	printf("%.1f %.1f %.1f\n", times[count / 2] * 1e6, times[count * 9 / 10] * 1e6,
	       times[count * 99 / 100] * 1e6);
	free(times);
	return 0;
}

static int rate(cpg_handle_t handle, double limit)
{
	double begin = seconds(), now;
	int fitting = sizeof(payload) / payload_length;

	delivered = 0;
	do {
		int sent = 0;

		while (sent < BURST && sent < fitting && send_one(handle))
			sent++;
		/*
		 * One sender does not wait, as corosync's own cpgbench does not: that is faster.
		 * Many would take the processors from each other.
		 */
		take(handle, senders > 1 && !sent);
		now = seconds();
	} while (now < begin + limit);
	printf("%.1f\n", delivered / (now - begin));
	return 0;
}

int main(int argc, char **argv)
{
	cpg_callbacks_t callbacks = { deliver, change };
	struct cpg_name group = { .length = 4, .value = "load" };
	cpg_handle_t handle;

	if (argc == 4 && !strcmp(argv[1], "all"))
		senders = atol(argv[3]);
	else if (argc == 4)
		payload_length = atol(argv[3]);
	if (argc < 3 || argc > 4 || atol(argv[2]) <= 0 || !payload_length ||
	    payload_length > sizeof(payload)) {
		fprintf(stderr, "usage: cpgload latency COUNT [BYTES] | rate SECONDS [BYTES] | "
				"all SECONDS NODES\n");
		return 1;
	}
	/* A group of its own, which a member of an earlier run cannot be in. */
	if (senders > 1)
		strcpy(group.value, "many");
	memset(payload, 'x', sizeof(payload));
	check(cpg_initialize(&handle, &callbacks), "connecting to corosync");
	cs_error_t error;
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		poll(NULL, 0, 10);
	check(error, "joining a group");
	/*
	 * An earlier run stays a member until the messages that it queued have been delivered.
	 * One event at a time: a slow process would otherwise read on until the others have left.
	 */
	while (members_now != senders)
		check(cpg_dispatch(handle, CS_DISPATCH_ONE), "waiting for the members");
	if (!strcmp(argv[1], "latency"))
		return latency(handle, atol(argv[2]));
	return rate(handle, atol(argv[2]));
}
