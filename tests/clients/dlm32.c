// SPDX-License-Identifier: GPL-2.0-only
/*
 * An i386 program with Debian's libdlm for i386: lock, value block, blocking callback, unlock.
 *
 *   dlm32 LOCKSPACE     ends with 0, or prints what was wrong
 */
#include <errno.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/types.h>

#include <libdlm.h>

#define CHECK(holds) do { if (!(holds)) { puts(#holds); exit(1); } } while (0)

_Static_assert(sizeof(void *) == 4, "built for 32 bits");

static const char name[] = "door of 32 bits";
static dlm_lshandle_t lockspace;

struct lock {
	struct dlm_lksb lksb;
	char lvb[DLM_LVB_LEN];
	int completions, blockings;
};

static void completed(void *lock)
{
	((struct lock *)lock)->completions++;
}

static void blocking(void *lock)
{
	((struct lock *)lock)->blockings++;
}

static void ask(struct lock *lock, int mode, int flags)
{
	lock->lksb.sb_lvbptr = lock->lvb;
	CHECK(!dlm_ls_lock(lockspace, mode, &lock->lksb, flags | LKF_VALBLK, name, sizeof(name) - 1,
			   0, completed, lock, blocking, NULL));
}

/* Has callbacks called until one is counted here. */
static void await(int *count)
{
	struct pollfd device = { .fd = dlm_ls_get_fd(lockspace), .events = POLLIN };

	while (!*count) {
		CHECK(poll(&device, 1, 30000) == 1);
		dlm_dispatch(device.fd);
	}
	CHECK(--*count == 0);
}

static void expect(struct lock *lock, int status)
{
	await(&lock->completions);
	CHECK(lock->lksb.sb_status == status);
}

int main(int argc, char **argv)
{
	static struct lock writer, reader;

	CHECK(argc == 2 && (lockspace = dlm_open_lockspace(argv[1])));
	ask(&writer, LKM_EXMODE, 0);
	expect(&writer, 0);
	ask(&reader, LKM_PRMODE, LKF_NOQUEUE);
	expect(&reader, EAGAIN);
	ask(&reader, LKM_PRMODE, 0);
	await(&writer.blockings);
	writer.lvb[DLM_LVB_LEN - 1] = 42;
	ask(&writer, LKM_NLMODE, LKF_CONVERT);
	expect(&writer, 0);
	expect(&reader, 0);
	CHECK(reader.lvb[DLM_LVB_LEN - 1] == 42);
	CHECK(!dlm_ls_unlock(lockspace, reader.lksb.sb_lkid, 0, &reader.lksb, &reader));
	expect(&reader, EUNLOCK);
	return 0;
}
