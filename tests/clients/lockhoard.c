// SPDX-License-Identifier: GPL-2.0-only
/*
 * lockhoard LOCKSPACE COUNT hold|orphan|unlock|convert
 *
 * Makes COUNT requests on the lockspace's device, and reads no result. Prints how many were
 * accepted, and the error that refused the next one. Exits at the end of its input.
 *
 *   hold      keeps PR locks on new resources
 *   orphan    the same with persistent locks
 *   unlock    unlocks each lock again; this node must be the master
 *   convert   converts one lock over and over; this node must be the master
 */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/types.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <linux/dlm.h>
#include <linux/dlm_device.h>

static int device;

static int submit(int command, int flags, int lkid, int resource)
{
	_Alignas(8) char buffer[sizeof(struct dlm_write_request) + 16] = { 0 };
	struct dlm_write_request *request = (void *)buffer;

	request->version[0] = DLM_DEVICE_VERSION_MAJOR;
	request->cmd = command;
	request->is64bit = 1;
	request->i.lock.mode = DLM_LOCK_PR;
	request->i.lock.flags = flags;
	request->i.lock.lkid = lkid;
	request->i.lock.castaddr = (void *)1;
	request->i.lock.lksb = (void *)1;
	request->i.lock.namelen = snprintf(buffer + sizeof(*request), 16, "%d", resource);
	return write(device, buffer, sizeof(buffer));
}

static int step(const char *verb, int number)
{
	static int lkid;

	if (!strcmp(verb, "convert") && lkid)
		return submit(DLM_USER_LOCK, DLM_LKF_CONVERT, lkid, 0);
	lkid = submit(DLM_USER_LOCK, strcmp(verb, "orphan") ? 0 : DLM_LKF_PERSISTENT, 0, number);
	if (!strcmp(verb, "unlock") && lkid > 0 && submit(DLM_USER_UNLOCK, 0, lkid, 0) < 0)
		err(1, "unlock");
	return lkid;
}

int main(int argc, char **argv)
{
	char path[128];
	int done = 0, count;

	if (argc != 4)
		errx(2, "usage: lockhoard LOCKSPACE COUNT hold|orphan|unlock|convert");
	snprintf(path, sizeof(path), "/dev/dlm_%s", argv[1]);
	device = open(path, O_RDWR);
	if (device < 0)
		err(1, "%s", path);
	count = atoi(argv[2]);
	while (done < count && step(argv[3], done) >= 0)
		done++;
	printf("%d %s\n", done, done < count ? strerrorname_np(errno) : "ok");
	fflush(stdout);
	while (getchar() != EOF)
		continue;
	return 0;
}
