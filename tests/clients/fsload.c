// SPDX-License-Identifier: GPL-2.0-only
/*
 * fsload create|stat|unlink PREFIX COUNT: does that to the files PREFIX.0, PREFIX.1, ...
 * fsload write PREFIX COUNT: writes so many blocks at random places of the file PREFIX, directly.
 *
 * Prints the seconds that it took.
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK = 4096, BLOCKS = 1024 };

static _Alignas(BLOCK) char data[BLOCKS * BLOCK];

static double now(void)
{
	struct timespec time;

	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec + time.tv_nsec / 1e9;
}

/* Opens a file whose blocks are all on the disk, so that no write has to allocate one. */
static int lay_out(const char *path)
{
	int file = open(path, O_CREAT | O_WRONLY | O_DIRECT, 0600);

	if (file < 0 || write(file, data, sizeof(data)) != sizeof(data) || fsync(file))
		err(1, "%s", path);
	return file;
}

/* Returns 0, or sets errno. */
static int operate(const char *verb, const char *path, int file)
{
	struct stat status;

	/* Not mknod(): GFS2 reserves 32 blocks for a new file until it is closed. */
	if (!strcmp(verb, "create")) {
		file = creat(path, 0600);
		return file < 0 ? -1 : close(file);
	}
	if (!strcmp(verb, "stat"))
		return stat(path, &status);
	if (!strcmp(verb, "unlink"))
		return unlink(path);
	if (!strcmp(verb, "write"))
		return pwrite(file, data, BLOCK, random() % BLOCKS * BLOCK) != BLOCK;
	errx(2, "no verb %s", verb);
}

int main(int argc, char **argv)
{
	char path[PATH_MAX];
	double begin;
	int file;

	if (argc != 4)
		errx(2, "usage: fsload create|stat|unlink|write PREFIX COUNT");
	file = strcmp(argv[1], "write") ? -1 : lay_out(argv[2]);
	begin = now();
	for (int i = 0, count = atoi(argv[3]); i < count; i++) {
		snprintf(path, sizeof(path), "%s.%d", argv[2], i);
		if (operate(argv[1], path, file))
			err(1, "%s %s", argv[1], path);
	}
	printf("%.9f\n", now() - begin);
	return 0;
}
