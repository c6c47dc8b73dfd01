// SPDX-License-Identifier: GPL-2.0-only
/*
 * Asks a file system for POSIX locks as lockd does: with a callback, which no program can leave.
 * All of it happens when the module is loaded, and the log says "asynclock: passed" or what failed.
 * It is C because the kernel's Rust bindings have no file locks.
 */
#include <linux/completion.h>
#include <linux/filelock.h>
#include <linux/fs.h>
#include <linux/module.h>

static char *path;
module_param(path, charp, 0);

static struct file *file;

/* One owner, with its request for the first byte. */
static struct client {
	struct file_lock lock;
	struct completion called;
	int result;
	/* What the callback returns: an error says that the lock is not wanted any more. */
	int reply;
} a, b;

static int grant(struct file_lock *lock, int result)
{
	struct client *client = container_of(lock, struct client, lock);
	int reply = client->reply;

	client->result = result;
	complete(&client->called);
	return reply;
}

static const struct lock_manager_operations operations = { .lm_grant = grant };

static int ask(struct client *client, unsigned char type, unsigned int flags)
{
	locks_init_lock(&client->lock);
	client->lock.c.flc_owner = client;
	client->lock.c.flc_file = file;
	client->lock.c.flc_type = type;
	client->lock.c.flc_flags = FL_POSIX | flags;
	client->lock.fl_lmops = &operations;
	return vfs_lock_file(file, F_SETLK, &client->lock, NULL);
}

static int answer(struct client *client)
{
	return wait_for_completion_timeout(&client->called, 20 * HZ) ? client->result : -ETIME;
}

#define EXPECT(call, expected)                                                    \
	do {                                                                      \
		int got = (call);                                                 \
		if (got != (expected)) {                                          \
			pr_info("asynclock: line %d: %d\n", __LINE__, got);       \
			return;                                                   \
		}                                                                 \
	} while (0)

static void play(void)
{
	EXPECT(ask(&a, F_WRLCK, 0), FILE_LOCK_DEFERRED);
	EXPECT(answer(&a), 0);
	EXPECT(ask(&b, F_WRLCK, 0), FILE_LOCK_DEFERRED);
	EXPECT(answer(&b), -EAGAIN);

	/* A request that is cancelled is called back first: lockd frees it afterwards. */
	EXPECT(ask(&b, F_WRLCK, FL_SLEEP), FILE_LOCK_DEFERRED);
	EXPECT(vfs_cancel_lock(file, &b.lock), -EINTR);
	EXPECT(completion_done(&b.called), true);
	EXPECT(answer(&b), -EINTR);

	/* A lock that comes too late for its owner is given back. */
	b.reply = -ENOENT;
	EXPECT(ask(&b, F_WRLCK, FL_SLEEP), FILE_LOCK_DEFERRED);
	EXPECT(ask(&a, F_UNLCK, 0), 0);
	EXPECT(answer(&b), 0);
	EXPECT(ask(&a, F_WRLCK, FL_SLEEP), FILE_LOCK_DEFERRED);
	EXPECT(answer(&a), 0);
	EXPECT(ask(&a, F_UNLCK, 0), 0);
	pr_info("asynclock: passed\n");
}

/* The module cannot be unloaded: after a failure a callback may still come. */
static int __init asynclock_init(void)
{
	file = filp_open(path ?: "", O_RDWR, 0);
	if (IS_ERR(file))
		return PTR_ERR(file);
	init_completion(&a.called);
	init_completion(&b.called);
	play();
	filp_close(file, NULL);
	return 0;
}
module_init(asynclock_init);

MODULE_DESCRIPTION("Takes POSIX locks as lockd does, for tests");
MODULE_LICENSE("GPL");
