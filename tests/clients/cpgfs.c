// SPDX-License-Identifier: GPL-2.0-only
/*
 * Uses libcpg the way Proxmox's pmxcfs does: it sends, and reloads corosync, from within its
 * delivery callback, and so reads nothing meanwhile.
 *
 *   cpgfs MIB   starts with a state of that size, and runs until it is killed
 *
 * After each membership change the members announce their sizes. If these differ, the member with
 * the largest state sends all of it, and every member prints "synced MIB" once it has checked it.
 *
 * SIGHUP sends /run/proposal to the group. Each member then replaces its corosync.conf, runs
 * `corosync-cfgtool -R`, and prints "reloaded STATUS".
 */
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

#define CONF "/etc/corosync/corosync.conf"
#define PIECE (128 * 1024)
#define PIECES_PER_MIB 8

/* pmxcfs gives up on a message after 10 s. */
#define TRIES 100
#define PAUSE_MS 100

enum kind { SIZE, STATE, END, PROPOSAL };

struct head {
	uint32_t kind;
	/* SIZE and END: the state's pieces. STATE: the number of this piece. */
	uint32_t number;
	/* SIZE: the number of members, which tells one membership from the next. */
	uint32_t members;
};

static char buffer[PIECE];
static uint32_t local, pieces, received;
static struct round {
	uint32_t members, heard, leader, most, least;
} now;

static void require(int condition, const char *what)
{
	if (!condition) {
		printf("failed: %s\n", what);
		exit(1);
	}
}

static void send_message(cpg_handle_t handle, enum kind kind, uint32_t number, size_t length)
{
	struct head head = { kind, number, now.members };
	struct iovec parts[] = { { &head, sizeof(head) }, { buffer, length } };
	cs_error_t error = CS_ERR_TRY_AGAIN;

	for (int i = 0; i < TRIES && error == CS_ERR_TRY_AGAIN; i++) {
		poll(NULL, 0, i ? PAUSE_MS : 0);
		error = cpg_mcast_joined(handle, CPG_TYPE_AGREED, parts, 2);
	}
	require(error == CS_OK, "sending");
}

static void make_piece(uint32_t number)
{
	for (size_t i = 0; i < PIECE; i++)
		buffer[i] = (i * 31 + number) % 251;
}

static void take_size(cpg_handle_t handle, uint32_t node, uint32_t size)
{
	if (size > now.most) {
		now.most = size;
		now.leader = node;
	}
	if (size < now.least)
		now.least = size;
	if (++now.heard < now.members || now.leader != local || now.least == now.most)
		return;
	for (uint32_t i = 0; i < pieces; i++) {
		make_piece(i);
		send_message(handle, STATE, i, PIECE);
	}
	send_message(handle, END, pieces, 0);
}

static void reload(const void *text, size_t length)
{
	FILE *file = fopen(CONF ".new", "w");

	require(file && fwrite(text, length, 1, file) == 1 && !fclose(file), "writing");
	require(!rename(CONF ".new", CONF), "renaming");
	printf("reloaded %d\n", system("corosync-cfgtool -R"));
}

static void deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid,
		    void *message, size_t length)
{
	const struct head *head = message;

	(void)group; (void)pid;
	length -= sizeof(*head);
	if (head->kind == SIZE && head->members == now.members) {
		take_size(handle, node, head->number);
	} else if (head->kind == STATE) {
		make_piece(received);
		require(head->number == received++, "a piece is missing");
		require(length == PIECE && !memcmp(head + 1, buffer, PIECE), "a piece is damaged");
	} else if (head->kind == END) {
		require(head->number == received, "the last pieces are missing");
		pieces = received;
		printf("synced %u\n", pieces / PIECES_PER_MIB);
	} else if (head->kind == PROPOSAL) {
		reload(head + 1, length);
	}
}

static void change(cpg_handle_t handle, const struct cpg_name *group,
		   const struct cpg_address *members, size_t member_count,
		   const struct cpg_address *left, size_t left_count,
		   const struct cpg_address *joined, size_t joined_count)
{
	(void)group; (void)members; (void)left; (void)left_count; (void)joined; (void)joined_count;
	now = (struct round){ .members = member_count, .least = UINT32_MAX };
	received = 0;
	send_message(handle, SIZE, pieces, 0);
	printf("members %zu\n", member_count);
}

static void propose(cpg_handle_t handle, int signals)
{
	struct signalfd_siginfo signal;
	FILE *file = fopen("/run/proposal", "r");

	require(read(signals, &signal, sizeof(signal)) > 0 && file, "reading the proposal");
	send_message(handle, PROPOSAL, 0, fread(buffer, 1, PIECE, file));
	fclose(file);
}

int main(int argc, char **argv)
{
	cpg_callbacks_t callbacks = { deliver, change };
	struct cpg_name group = { .length = 2, .value = "fs" };
	struct pollfd files[2] = { { .events = POLLIN }, { .events = POLLIN } };
	cpg_handle_t handle;
	cs_error_t error;
	sigset_t hangup;

	setlinebuf(stdout);
	require(argc == 2, "usage: cpgfs MIB");
	pieces = atoi(argv[1]) * PIECES_PER_MIB;
	sigemptyset(&hangup);
	sigaddset(&hangup, SIGHUP);
	sigprocmask(SIG_BLOCK, &hangup, NULL);
	files[1].fd = signalfd(-1, &hangup, SFD_CLOEXEC);
	require(cpg_initialize(&handle, &callbacks) == CS_OK, "connecting");
	require(cpg_local_get(handle, &local) == CS_OK, "asking for the node id");
	require(cpg_fd_get(handle, &files[0].fd) == CS_OK, "asking for the descriptor");
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		poll(NULL, 0, PAUSE_MS);
	require(error == CS_OK, "joining");
	while (poll(files, 2, -1) > 0) {
		if (files[1].revents)
			propose(handle, files[1].fd);
		error = cpg_dispatch(handle, CS_DISPATCH_ALL);
		require(error == CS_OK || error == CS_ERR_TRY_AGAIN, "dispatching");
	}
	return 1;
}
