// SPDX-License-Identifier: GPL-2.0-only
/*
 * Calls corosync's client libraries and prints every result and event. The output depends only on
 * the arguments and the cluster, so the outputs of two servers can be compared.
 *
 *   corotest cpg SEED COUNT   one of COUNT processes, on any nodes, that run a script in lockstep
 *   corotest burst COUNT      one of COUNT processes that send much and dispatch late
 *   corotest limits           thousands of buffers, handles and keys, and hundreds of connections
 *   corotest orphan           a sender whose server stops
 *   corotest cmap SEED        a script of changes, queries and trackers
 *   corotest status           quorum, votequorum, cfg and the configuration in cmap
 *   corotest watch            group and quorum events, until the process is killed
 *
 * Listings are sorted, a process is named by its rank, and ring numbers are left out.
 */
#define _GNU_SOURCE
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <corosync/cfg.h>
#include <corosync/cmap.h>
#include <corosync/cpg.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

/* The libraries dictate the parameters of callbacks. */
#pragma GCC diagnostic ignored "-Wunused-parameter"

#define COUNT(array) (sizeof(array) / sizeof(*(array)))
#define PICK(array) ((array)[below(COUNT(array))])

/* Repeats a call while the server applies back-pressure, for a minute at most. */
#define CALL(call) ({ \
	cs_error_t result; \
	for (int tries = 0; (result = (call)) == CS_ERR_TRY_AGAIN && tries < 6000; tries++) \
		poll(NULL, 0, 10); \
	result; })
/* Prints a call and its result. True if it succeeded. */
#define SHOW(call) show(#call, CALL(call))
#define MUST(call) must(#call, CALL(call))
/* Adds a line to those that print_sorted() prints. */
#define COLLECT(...) snprintf(lines[line_count++ % COUNT(lines)], sizeof(*lines), __VA_ARGS__)

#define CPG_STEPS 150
#define CMAP_STEPS 600
#define PROCESSES_MAX 16
/* libcpg fragments longer messages. */
#define UNFRAGMENTED_MAX 1047552

static uint64_t random_state;
static unsigned char noise[3 << 20];
static char lines[64][400];
static size_t line_count;

static unsigned below(unsigned limit)
{
	random_state = random_state * 6364136223846793005u + 1442695040888963407u;
	return (random_state >> 33) % limit;
}

static unsigned hash(const void *data, size_t length)
{
	unsigned sum = 0;

	for (size_t i = 0; i < length; i++)
		sum = sum * 31 + ((const unsigned char *)data)[i];
	return sum;
}

static int show(const char *call, cs_error_t error)
{
	printf("%s = %d\n", call, error);
	return error == CS_OK;
}

static void must(const char *call, cs_error_t error)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: corosync's error %d\n", call, error);
		exit(1);
	}
}

static int compare(const void *a, const void *b)
{
	return strcmp(a, b);
}

static void print_sorted(void)
{
	must("listing", line_count <= COUNT(lines) ? CS_OK : CS_ERR_TOO_BIG);
	qsort(lines, line_count, sizeof(*lines), compare);
	for (size_t i = 0; i < line_count; i++)
		printf("  %s\n", lines[i]);
	line_count = 0;
}

static void print_nodes(const char *label, const uint32_t *nodes, size_t count, const char *end)
{
	printf(" %s", label);
	for (size_t i = 0; i < count; i++)
		printf(" %u", nodes[i]);
	printf("%s", end);
}

/* Names are bytes: the first two differ only in a final zero. */
static struct group {
	struct cpg_name name;
	cpg_handle_t handle;
	/* One bit for each rank. */
	unsigned members;
} groups[] = { { .name = { 1, "a" } }, { .name = { 2, "a" } }, { .name = { 128, "b\0\377" } } };

/* The group that keeps the processes in lockstep, and its members by rank. */
static cpg_handle_t control;
static struct cpg_address processes[PROCESSES_MAX];
static size_t process_count;
static int own_rank;
static long arrivals, events;
/* While several processes send at once: a digest of the order of delivery. Otherwise 0. */
static unsigned order;

static int rank(uint32_t node, uint32_t pid)
{
	for (size_t i = 0; i < process_count; i++)
		if (processes[i].nodeid == node && processes[i].pid == pid)
			return i;
	return -1;
}

static void on_message(cpg_handle_t handle, const struct cpg_name *name, uint32_t node,
		       uint32_t pid, void *data, size_t length)
{
	if (handle == control) {
		unsigned theirs = *(unsigned *)data;

		if (order && theirs && theirs != order)
			must("comparing the order of delivery", CS_ERR_MESSAGE_ERROR);
		arrivals++;
		return;
	}
	events++;
	if (order)
		order = order * 31 + 2 * rank(node, pid);
	else
		printf("cpg message in %x from %d: %zu bytes, %x\n",
		       hash(name->value, name->length), rank(node, pid), length,
		       hash(data, length));
}

static void print_addresses(const char *label, const struct cpg_address *list, size_t count)
{
	printf(" %s", label);
	for (size_t i = 0; i < count; i++)
		printf(" %u/%d/%u", list[i].nodeid, rank(list[i].nodeid, list[i].pid),
		       list[i].reason);
}

static void on_change(cpg_handle_t handle, const struct cpg_name *name,
		      const struct cpg_address *members, size_t member_count,
		      const struct cpg_address *left, size_t left_count,
		      const struct cpg_address *joined, size_t joined_count)
{
	if (handle == control) {
		if (joined_count && member_count <= PROCESSES_MAX) {
			memcpy(processes, members, member_count * sizeof(*members));
			process_count = member_count;
		}
		return;
	}
	events++;
	printf("cpg change in %x:", hash(name->value, name->length));
	print_addresses("members", members, member_count);
	print_addresses("left", left, left_count);
	print_addresses("joined", joined, joined_count);
	puts("");
}

static void on_ring(cpg_handle_t handle, struct cpg_ring_id ring, uint32_t count,
		    const uint32_t *nodes)
{
	events++;
	printf("cpg ring of %u:", ring.nodeid);
	print_nodes("members", nodes, count, "\n");
}

static cpg_handle_t connect_cpg(unsigned flags)
{
	cpg_model_v1_data_t model = { CPG_MODEL_V1, on_message, on_change, on_ring, flags };
	cpg_handle_t handle;

	MUST(cpg_model_initialize(&handle, CPG_MODEL_V1, (cpg_model_data_t *)&model, NULL));
	return handle;
}

static cs_error_t send_bytes(cpg_handle_t handle, void *data, size_t length)
{
	struct iovec parts[] = { { data, length / 3 }, { data + length / 3, length - length / 3 } };

	return cpg_mcast_joined(handle, CPG_TYPE_AGREED, parts, COUNT(parts));
}

static void send_zero_copy(cpg_handle_t handle, size_t length)
{
	void *buffer;

	MUST(cpg_zcb_alloc(handle, length, &buffer));
	memcpy(buffer, noise, length);
	SHOW(cpg_zcb_mcast_joined(handle, CPG_TYPE_AGREED, buffer, length));
	SHOW(cpg_zcb_free(handle, buffer));
}

/* Waits until every process has finished the step. */
static void barrier(void)
{
	MUST(send_bytes(control, &order, sizeof(order)));
	for (arrivals -= process_count; arrivals < 0;)
		MUST(cpg_dispatch(control, CS_DISPATCH_ONE));
	order = 0;
}

static int is_member(const struct group *group, int process)
{
	return group->members >> process & 1;
}

/* A missing event hangs the script, and a surplus one shifts the output. */
static void receive(struct group *group, int count)
{
	for (events = 0; is_member(group, own_rank) && events < count;)
		MUST(cpg_dispatch(group->handle, CS_DISPATCH_ONE));
}

static void join_group(struct group *group, int actor)
{
	unsigned wants_ring = below(2), sends = below(2);

	group->members |= 1 << actor;
	if (actor == own_rank) {
		group->handle = connect_cpg(wants_ring);
		SHOW(cpg_leave(group->handle, &group->name));
		SHOW(send_bytes(group->handle, noise, 1));
		send_zero_copy(group->handle, 1);
		SHOW(cpg_join(group->handle, &group->name));
		if (sends)
			SHOW(send_bytes(group->handle, noise, 2));
	}
	receive(group, 1 + sends + (actor == own_rank && wants_ring));
}

/* The connection is not used again: corosync 3.1.9 never completes its leave. */
static void leave_group(struct group *group, int actor)
{
	unsigned is_clean = below(2);

	if (actor != own_rank) {
		receive(group, 2);
	} else {
		struct cpg_address members[CPG_MEMBERS_MAX];
		int count;

		SHOW(send_bytes(group->handle, noise, 3));
		if (is_clean && SHOW(cpg_leave(group->handle, &group->name))) {
			receive(group, 2);
			SHOW(cpg_leave(group->handle, &group->name));
		}
		SHOW(cpg_finalize(group->handle));
		do
			MUST(cpg_membership_get(control, &group->name, members, &count));
		while (count == __builtin_popcount(group->members));
	}
	group->members &= ~(1 << actor);
}

static void query_group(struct group *group)
{
	struct cpg_address members[CPG_MEMBERS_MAX];
	struct cpg_iteration_description_t entry;
	cpg_handle_t second = connect_cpg(0);
	cpg_iteration_handle_t list;
	int count;

	SHOW(cpg_join(group->handle, &groups[0].name));
	SHOW(cpg_join(second, &group->name));
	MUST(cpg_membership_get(second, &group->name, members, &count));
	for (int i = 0; i < count; i++)
		printf("  member %d\n", rank(members[i].nodeid, members[i].pid));
	for (int kind = CPG_ITERATION_NAME_ONLY; kind <= CPG_ITERATION_ALL; kind++) {
		struct cpg_name *name = kind == CPG_ITERATION_ONE_GROUP ? &group->name : NULL;
		cs_error_t error;

		MUST(cpg_iteration_initialize(second, kind, name, &list));
		while ((error = CALL(cpg_iteration_next(list, &entry))) == CS_OK)
			COLLECT("%x %u/%d", hash(entry.group.value, entry.group.length),
				entry.nodeid, rank(entry.nodeid, entry.pid));
		print_sorted();
		show("cpg_iteration_next", error);
		SHOW(cpg_iteration_finalize(list));
	}
	MUST(cpg_finalize(second));
}

static void cpg_step(struct group *group, int actor)
{
	static const size_t edges[] = {
		0, UNFRAGMENTED_MAX, UNFRAGMENTED_MAX + 1, sizeof(noise), 32768, 1 << 20, 65536,
	};
	static size_t edge;
	size_t length = below(1 << below(18));

	switch (below(6)) {
	case 0:
		leave_group(group, actor);
		break;
	case 1:
		if (actor == own_rank)
			query_group(group);
		break;
	case 2:
		if (actor == own_rank)
			send_zero_copy(group->handle, length);
		receive(group, 1);
		break;
	case 3:
		order = is_member(group, own_rank);
		for (int i = 0; order && i < 10; i++)
			MUST(send_bytes(group->handle, noise, i ? 64 : length));
		receive(group, 10 * __builtin_popcount(group->members));
		break;
	default:
		if (edge < COUNT(edges) && __builtin_popcount(group->members) > 2)
			length = edges[edge++];
		if (actor == own_rank) {
			SHOW(send_bytes(group->handle, noise, length));
			SHOW(send_bytes(group->handle, noise, 4));
		}
		receive(group, 2);
	}
}

static void join_control(size_t count)
{
	struct cpg_name name = { 7, "control" };
	unsigned node;

	control = connect_cpg(0);
	MUST(cpg_join(control, &name));
	while (process_count < count)
		MUST(cpg_dispatch(control, CS_DISPATCH_ONE));
	MUST(cpg_local_get(control, &node));
	own_rank = rank(node, getpid());
	printf("process %d on node %u\n", own_rank, node);
}

static void run_cpg(size_t count)
{
	join_control(count);
	for (int step = 0; step < CPG_STEPS; step++) {
		struct group *group = &PICK(groups);
		int actor = below(count);

		printf("step %d\n", step);
		if (is_member(group, actor))
			cpg_step(group, actor);
		else
			join_group(group, actor);
		barrier();
	}
}

/* In each burst, the first `senders` processes send `count` messages of `length` bytes. */
static const struct burst {
	size_t senders, count, length;
} bursts[] = { { 1, 1024, 128 << 10 }, { 3, 24, 1000000 }, { 1, 100000, 64 }, { 1, 1, 40 << 20 } },
	*burst;
static size_t received[PROCESSES_MAX], departures;
static struct cpg_name burst_name = { 5, "burst" };
static unsigned char *burst_data;

/* A child joins the group and exits. */
static void visit(void)
{
	if (!fork()) {
		cpg_handle_t handle = connect_cpg(0);

		MUST(cpg_join(handle, &burst_name));
		_exit(0);
	}
	wait(NULL);
}

/* An empty message starts a burst, which is sent from the callback as pmxcfs does. */
static void on_burst(cpg_handle_t handle, const struct cpg_name *name, uint32_t node, uint32_t pid,
		     void *data, size_t length)
{
	if (length) {
		size_t number = received[rank(node, pid)]++;

		if (length != burst->length || memcmp(data, burst_data + number, length))
			must("checking a message", CS_ERR_MESSAGE_ERROR);
		events++;
		return;
	}
	for (size_t i = 0; (size_t)own_rank < burst->senders && i < burst->count; i++) {
		MUST(send_bytes(handle, burst_data + i, burst->length));
		if (own_rank == 0 && burst->count > 1 && i == burst->count / 2)
			visit();
	}
	/* Nobody reads on until all have sent. */
	barrier();
}

static void on_burst_change(cpg_handle_t handle, const struct cpg_name *name,
			    const struct cpg_address *members, size_t member_count,
			    const struct cpg_address *left, size_t left_count,
			    const struct cpg_address *joined, size_t joined_count)
{
	departures += left_count && rank(left->nodeid, left->pid) < 0;
}

static void run_bursts(size_t count)
{
	cpg_callbacks_t callbacks = { on_burst, on_burst_change };
	cpg_handle_t handle;

	burst_data = malloc(41 << 20);
	for (size_t i = 0; i < 41 << 20; i++)
		burst_data[i] = below(256);
	join_control(count);
	MUST(cpg_initialize(&handle, &callbacks));
	MUST(cpg_join(handle, &burst_name));
	for (burst = bursts; burst < bursts + COUNT(bursts); burst++) {
		memset(received, 0, sizeof(received));
		events = departures = 0;
		barrier();
		if (own_rank == 0)
			MUST(send_bytes(handle, noise, 0));
		while ((size_t)events < burst->senders * burst->count || departures < (burst->count > 1))
			MUST(cpg_dispatch(handle, CS_DISPATCH_ONE));
		printf("burst: %ld messages of %zu bytes\n", events, burst->length);
	}
	barrier();
}

static void on_key(cmap_handle_t map, cmap_track_handle_t tracker, int32_t event, const char *key,
		   struct cmap_notify_value new, struct cmap_notify_value old, void *slot)
{
	COLLECT("tracker %ld: event %d of %s, new %d/%zu/%x, old %d/%zu/%x", (long)slot, event, key,
		new.type, new.len, hash(new.data, new.len), old.type, old.len,
		hash(old.data, old.len));
}

static void get_key(cmap_handle_t map, const char *key, size_t room)
{
	static char value[1 << 15];
	cmap_value_types_t type;
	size_t length = room;

	if (SHOW(cmap_get(map, key, room ? value : NULL, &length, &type)))
		printf("  %s: %d/%zu/%x\n", key, type, length, room ? hash(value, length) : 0);
}

static void set_key(cmap_handle_t map, const char *key)
{
	static const size_t by_type[] = { 1, 1, 2, 2, 4, 4, 8, 8, 4, 8, 5, 9 };
	static const size_t odd[] = { 0, 3, 16384, 16385 };
	static const char fillers[] = { 0x7f, 0xff, 'x' };
	static char value[1 << 15];
	unsigned type = CMAP_VALUETYPE_INT8 + below(COUNT(by_type));
	size_t length = below(5) ? by_type[type - CMAP_VALUETYPE_INT8] : PICK(odd);

	memset(value, PICK(fillers), length);
	value[length] = 0;
	printf("  type %u, %zu bytes\n", type, length);
	/* The second call changes nothing. */
	for (int calls = 1 + below(2); calls; calls--)
		SHOW(cmap_set(map, key, value, length, type));
}

static void list_keys(cmap_handle_t map, const char *prefix)
{
	char key[CMAP_KEYNAME_MAXLEN + 1];
	cmap_iter_handle_t list;
	cmap_value_types_t type;
	cs_error_t error;
	size_t length;

	MUST(cmap_iter_init(map, prefix, &list));
	while ((error = CALL(cmap_iter_next(map, list, key, &length, &type))) == CS_OK)
		COLLECT("%s: %d/%zu", key, type, length);
	print_sorted();
	show("cmap_iter_next", error);
	SHOW(cmap_iter_finalize(map, list));
	SHOW(cmap_iter_next(map, list, key, &length, &type));
	SHOW(cmap_iter_finalize(map, list));
}

static void run_cmap(void)
{
	static const char *keys[] = { "x.a", "x.a.b", "x.ab", "x.B_-/:9", "x.", "x.a b" };
	static const size_t rooms[] = { 0, 2, 8, 20000 };
	cmap_track_handle_t trackers[4] = { 0 };
	cmap_handle_t map, observer;

	MUST(cmap_initialize(&map));
	MUST(cmap_initialize(&observer));
	for (int step = 0; step < CMAP_STEPS; step++) {
		const char *key = PICK(keys);
		long slot = below(COUNT(trackers));
		int kinds = below(16);

		printf("step %d: %s\n", step, key);
		switch (below(8)) {
		case 0:
			SHOW(cmap_delete(map, key));
			break;
		case 1:
			SHOW(cmap_inc(map, key));
			break;
		case 2:
			SHOW(cmap_dec(map, key));
			break;
		case 3:
			list_keys(map, key);
			break;
		case 4:
			if (trackers[slot])
				SHOW(cmap_track_delete(observer, trackers[slot]));
			trackers[slot] = 0;
			printf("  tracker %ld, kinds %d\n", slot, kinds);
			SHOW(cmap_track_add(observer, key, kinds, on_key, (void *)slot,
					    &trackers[slot]));
			break;
		default:
			set_key(map, key);
		}
		/* The events of the step precede this answer. */
		get_key(observer, key, PICK(rooms));
		MUST(cmap_dispatch(observer, CS_DISPATCH_ALL));
		print_sorted();
	}
}

/* Makes a call `count` times, and prints how often it succeeded. */
#define REPEAT(count, call) do { \
	int successes = 0; \
	for (int i = 0; i < (count); i++) \
		successes += CALL(call) == CS_OK; \
	printf("%s: %d of %d\n", #call, successes, count); \
} while (0)

static const char *numbered(int number)
{
	static char key[16];

	snprintf(key, sizeof(key), "many.%d", number);
	return key;
}

static cs_error_t join_numbered(cpg_handle_t handle, int number)
{
	struct cpg_name name;

	name.length = strlen(strcpy(name.value, numbered(number)));
	return cpg_join(handle, &name);
}

static void run_limits(void)
{
	static void *buffers[2000];
	cpg_handle_t handles[210];
	cpg_iteration_handle_t list;
	cmap_track_handle_t tracker;
	cmap_iter_handle_t cursor;
	cmap_handle_t map;

	MUST(cmap_initialize(&map));
	REPEAT(5000, cmap_set_uint8(map, numbered(i), 1));
	REPEAT(2000, cmap_iter_init(map, "many.", &cursor));
	REPEAT(2000, cmap_track_add(map, numbered(i), CMAP_TRACK_ADD, on_key, NULL, &tracker));
	handles[0] = connect_cpg(0);
	MUST(join_numbered(handles[0], 0));
	REPEAT(1000, cpg_iteration_initialize(handles[0], CPG_ITERATION_ALL, NULL, &list));
	REPEAT(209, cpg_initialize(&handles[i + 1], NULL));
	REPEAT(209, join_numbered(handles[i + 1], i + 1));
	REPEAT(2000, cpg_zcb_alloc(handles[1], 100, &buffers[i]));
	/* A buffer also works on another connection of the process. */
	memcpy(buffers[1999], noise, 100);
	SHOW(cpg_zcb_mcast_joined(handles[0], CPG_TYPE_AGREED, buffers[1999], 100));
	for (events = 0; events < 2;)
		MUST(cpg_dispatch(handles[0], CS_DISPATCH_ONE));
	REPEAT(2000, cpg_zcb_free(handles[1], buffers[i]));
}

/* Stops the server as soon as the request ring is full, and keeps sending. */
static void run_orphan(void)
{
	cpg_handle_t handle = connect_cpg(0);
	corosync_cfg_handle_t cfg;
	cs_error_t error;

	MUST(corosync_cfg_initialize(&cfg, NULL));
	MUST(cpg_join(handle, &burst_name));
	for (int i = 0; i < 50 && send_bytes(handle, noise, 600000) == CS_OK; i++)
		;
	if (!fork()) {
		CALL(corosync_cfg_try_shutdown(cfg, COROSYNC_CFG_SHUTDOWN_FLAG_IMMEDIATE));
		_exit(0);
	}
	while ((error = CALL(send_bytes(handle, noise, 600000))) == CS_OK)
		;
	show("the last send", error);
	wait(NULL);
}

static void on_quorum_v0(quorum_handle_t handle, uint32_t quorate, uint64_t ring, uint32_t count,
			 uint32_t *nodes)
{
	printf("quorum %u:", quorate);
	print_nodes("members", nodes, count, "\n");
}

static void on_quorum(quorum_handle_t handle, uint32_t quorate, struct quorum_ring_id ring,
		      uint32_t count, const uint32_t *nodes)
{
	printf("quorum %u in ring of %u:", quorate, ring.nodeid);
	print_nodes("members", nodes, count, "\n");
}

static void on_nodes(quorum_handle_t handle, struct quorum_ring_id ring, uint32_t count,
		     const uint32_t *nodes, uint32_t joined_count, const uint32_t *joined,
		     uint32_t left_count, const uint32_t *left)
{
	printf("quorum ring of %u:", ring.nodeid);
	print_nodes("members", nodes, count, "");
	print_nodes("joined", joined, joined_count, "");
	print_nodes("left", left, left_count, "\n");
}

static quorum_handle_t connect_quorum(quorum_model_t model)
{
	quorum_model_v1_data_t v1 = { QUORUM_MODEL_V1, on_quorum, on_nodes };
	quorum_callbacks_t v0 = { on_quorum_v0 };
	quorum_handle_t handle;
	uint32_t type;

	if (model == QUORUM_MODEL_V0)
		MUST(quorum_initialize(&handle, &v0, &type));
	else
		MUST(quorum_model_initialize(&handle, model, (void *)&v1, &type, NULL));
	printf("quorum type %u\n", type);
	return handle;
}

static void show_quorum(quorum_handle_t handle)
{
	int quorate;

	for (int flags = CS_TRACK_CURRENT; flags <= CS_TRACK_CHANGES_ONLY; flags *= 2) {
		SHOW(quorum_trackstart(handle, flags));
		SHOW(quorum_trackstart(handle, flags));
		MUST(quorum_getquorate(handle, &quorate));
		printf("flags %d, quorate %d\n", flags, quorate);
		MUST(quorum_dispatch(handle, CS_DISPATCH_ALL));
		SHOW(quorum_trackstop(handle));
	}
}

static void on_votes(votequorum_handle_t handle, uint64_t context, uint32_t quorate, uint32_t count,
		     votequorum_node_t nodes[])
{
	printf("votequorum %u, context %lu\n", quorate, context);
	for (size_t i = 0; i < count; i++)
		COLLECT("node %u, state %u", nodes[i].nodeid, nodes[i].state);
	print_sorted();
}

static void on_voters(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t ring,
		      uint32_t count, uint32_t nodes[])
{
	printf("votequorum ring of %u, context %lu:", ring.nodeid, context);
	print_nodes("members", nodes, count, "\n");
}

static void show_votequorum(void)
{
	votequorum_callbacks_t callbacks = { on_votes, NULL, on_voters };
	struct votequorum_info info;
	votequorum_handle_t handle;

	MUST(votequorum_initialize(&handle, &callbacks));
	for (int node = 0; node <= 4; node++)
		if (SHOW(votequorum_getinfo(handle, node, &info)))
			printf("  node %u, state %u, votes %u/%u/%u/%u, quorum %u, flags %u\n",
			       info.node_id, info.node_state, info.node_votes,
			       info.node_expected_votes, info.highest_expected, info.total_votes,
			       info.quorum, info.flags);
	for (int flags = CS_TRACK_CURRENT; flags <= CS_TRACK_CHANGES_ONLY; flags *= 2) {
		SHOW(votequorum_trackstart(handle, 10 + flags, flags));
		SHOW(votequorum_trackstart(handle, 20 + flags, flags));
		SHOW(votequorum_trackstop(handle));
		MUST(votequorum_dispatch(handle, CS_DISPATCH_ALL));
	}
}

static void on_shutdown(corosync_cfg_handle_t handle, corosync_cfg_shutdown_flags_t flags)
{
	MUST(corosync_cfg_replyto_shutdown(handle, COROSYNC_CFG_SHUTDOWN_FLAG_NO));
}

static void show_cfg(void)
{
	corosync_cfg_callbacks_t callbacks = { on_shutdown };
	corosync_cfg_node_address_t addresses[CFG_MAX_LINKS];
	struct sockaddr_in *first = (void *)addresses[0].address;
	struct corosync_cfg_node_status_v1 status;
	corosync_cfg_handle_t handle;
	unsigned node;
	int count;

	MUST(corosync_cfg_initialize(&handle, &callbacks));
	MUST(corosync_cfg_local_get(handle, &node));
	printf("local node %u\n", node);
	for (node = 1; node <= 4; node++) {
		if (SHOW(corosync_cfg_get_node_addrs(handle, node, 8, &count, addresses)))
			printf("  %d addresses, family %d, host %u\n", count, first->sin_family,
			       ntohl(first->sin_addr.s_addr) & 255);
		if (SHOW(corosync_cfg_node_status_get(handle, node, CFG_NODE_STATUS_V1, &status)))
			printf("  node %u, reachable %d, enabled %d %d, connected %d\n",
			       status.nodeid, status.reachable, status.link_status[0].enabled,
			       status.link_status[1].enabled, status.link_status[0].connected);
	}
	SHOW(corosync_cfg_kill_node(handle, 4, "not a member"));
	SHOW(corosync_cfg_reopen_log_files(handle));
	SHOW(corosync_cfg_trackstart(handle, 0));
	fflush(stdout);
	if (!fork()) {
		MUST(corosync_cfg_initialize(&handle, &callbacks));
		SHOW(corosync_cfg_try_shutdown(handle, COROSYNC_CFG_SHUTDOWN_FLAG_REQUEST));
		exit(0);
	}
	MUST(corosync_cfg_dispatch(handle, CS_DISPATCH_ONE));
	wait(NULL);
	SHOW(corosync_cfg_trackstop(handle));
}

static void show_configuration(void)
{
	static const char *keys[] = {
		"totem.cluster_name", "quorum.provider", "nodelist.local_node_pos",
		"nodelist.node.0.nodeid", "nodelist.node.2.name", "nodelist.node.3.nodeid",
		"runtime.votequorum.this_node_id", "runtime.members.2.status",
	};
	cmap_handle_t map;

	MUST(cmap_initialize(&map));
	for (size_t i = 0; i < COUNT(keys); i++)
		get_key(map, keys[i], 100);
	SHOW(cmap_set_string(map, "totem.cluster_name", "other"));
	SHOW(cmap_set_uint8(map, "runtime.config.other", 1));
	SHOW(cmap_delete(map, "nodelist.local_node_pos"));
	SHOW(cmap_inc(map, "nodelist.local_node_pos"));
}

static void watch(void)
{
	struct pollfd files[] = { { .events = POLLIN }, { .events = POLLIN } };
	quorum_handle_t quorum = connect_quorum(QUORUM_MODEL_V1);
	cpg_handle_t cpg = connect_cpg(CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF);
	struct cpg_name name = { 5, "watch" };

	MUST(quorum_trackstart(quorum, CS_TRACK_CHANGES));
	MUST(cpg_join(cpg, &name));
	MUST(quorum_fd_get(quorum, &files[0].fd));
	MUST(cpg_fd_get(cpg, &files[1].fd));
	while (poll(files, COUNT(files), -1) > 0) {
		MUST(quorum_dispatch(quorum, CS_DISPATCH_ALL));
		MUST(cpg_dispatch(cpg, CS_DISPATCH_ALL));
	}
}

int main(int argc, char **argv)
{
	setlinebuf(stdout);
	random_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 0;
	for (size_t i = 0; i < sizeof(noise); i++)
		noise[i] = below(256);
	if (argc == 4 && !strcmp(argv[1], "cpg")) {
		run_cpg(atoi(argv[3]));
	} else if (argc == 3 && !strcmp(argv[1], "burst")) {
		run_bursts(atoi(argv[2]));
	} else if (argc == 2 && !strcmp(argv[1], "limits")) {
		run_limits();
	} else if (argc == 2 && !strcmp(argv[1], "orphan")) {
		run_orphan();
	} else if (argc == 3 && !strcmp(argv[1], "cmap")) {
		run_cmap();
	} else if (argc == 2 && !strcmp(argv[1], "status")) {
		show_quorum(connect_quorum(QUORUM_MODEL_V0));
		show_quorum(connect_quorum(QUORUM_MODEL_V1));
		show_votequorum();
		show_cfg();
		show_configuration();
	} else if (argc == 2 && !strcmp(argv[1], "watch")) {
		watch();
	} else {
		fprintf(stderr, "usage: corotest cpg SEED COUNT | burst COUNT | limits | orphan | "
				"cmap SEED | status | watch\n");
		return 1;
	}
	return 0;
}
