// SPDX-License-Identifier: GPL-2.0-only
/*
 * treeload VERB TREE COUNT BYTES
 *
 * Builds and visits trees like those of users. File sizes are log-normal with the median BYTES, and
 * the same in every run. Prints the number of files and the seconds that they took.
 *
 *   deliver     delivers COUNT messages to 20 maildirs in random order, each through tmp/
 *   write       writes COUNT files, in directories of 10 to 200
 *   scan        stats every file, as du does; with a COUNT of 1 or 2, in half of the directories
 *   thin        deletes a random half of the files
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { MAILDIRS = 20 };

static char data[1 << 20], host[65];

static double now(void)
{
	struct timespec time;

	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec + time.tv_nsec / 1e9;
}

/* e to the power of a standard normal number, from twelve uniform ones, without libm. */
static double log_normal(void)
{
	double normal = -6, power;

	for (int i = 0; i < 12; i++)
		normal += drand48();
	power = 1 + normal / 1024;
	for (int i = 0; i < 10; i++)
		power *= power;
	return power;
}

static void make_directory(const char *path)
{
	if (mkdir(path, 0700) && errno != EEXIST)
		err(1, "mkdir %s", path);
}

static void write_file(const char *path, int median)
{
	int file = open(path, O_CREAT | O_WRONLY | O_EXCL, 0600);
	long left = median * log_normal();

	while (file >= 0 && left > 0) {
		long written = write(file, data, left < (long)sizeof(data) ? left : (long)sizeof(data));

		if (written <= 0)
			err(1, "writing %s", path);
		left -= written;
	}
	if (file < 0 || close(file))
		err(1, "writing %s", path);
}

static void deliver(int count, int median)
{
	char temporary[128], final[128];
	long batch = time(NULL);

	for (int box = 0; box < MAILDIRS; box++) {
		static const char *const parts[] = { "", "/tmp", "/new" };

		for (int part = 0; part < 3; part++) {
			snprintf(final, sizeof(final), "%d%s", box, parts[part]);
			make_directory(final);
		}
	}
	for (int file = 0; file < count; file++) {
		int box = lrand48() % MAILDIRS;

		snprintf(temporary, sizeof(temporary), "%d/tmp/%ld.%d.%s", box, batch, file, host);
		snprintf(final, sizeof(final), "%d/new/%ld.%d.%s", box, batch, file, host);
		write_file(temporary, median);
		if (rename(temporary, final))
			err(1, "rename %s", temporary);
	}
}

static void write_tree(int count, int median)
{
	char path[64];

	for (int file = 0, directory = 0, end = 0; file < count; file++) {
		if (file == end) {
			end += 10 + lrand48() % 191;
			snprintf(path, sizeof(path), "%d", ++directory);
			make_directory(path);
		}
		snprintf(path, sizeof(path), "%d/f%d", directory, file);
		write_file(path, median);
	}
}

/* Visits the files below `name` in the order of readdir(), and returns their number. */
static int walk(int parent, const char *name, int deletes, int half)
{
	DIR *directory = fdopendir(openat(parent, name, O_RDONLY | O_DIRECTORY));
	struct dirent *entry;
	struct stat status;
	int done = 0;

	if (!directory)
		err(1, "opendir %s", name);
	while ((entry = readdir(directory))) {
		name = entry->d_name;
		if (name[0] == '.' || (half && atoi(name) % 2 != half - 1))
			continue;
		if (entry->d_type == DT_DIR) {
			done += walk(dirfd(directory), name, deletes, 0);
		} else if (!deletes || lrand48() % 2) {
			if (deletes ? unlinkat(dirfd(directory), name, 0)
				    : fstatat(dirfd(directory), name, &status, 0))
				err(1, "%s", name);
			done++;
		}
	}
	closedir(directory);
	return done;
}

int main(int argc, char **argv)
{
	long seed = 0;
	double begin;
	int count;

	if (argc != 5)
		errx(2, "usage: treeload VERB TREE COUNT BYTES");
	count = atoi(argv[3]);
	make_directory(argv[2]);
	if (chdir(argv[2]) || gethostname(host, sizeof(host)))
		err(1, "%s", argv[2]);
	for (const char *const *text = (const char *[]){ host, argv[2], argv[3], NULL }; *text; text++)
		for (const char *at = *text; *at; at++)
			seed = (seed * 31 + *at) % 1000003;
	srand48(seed);
	begin = now();
	if (!strcmp(argv[1], "deliver"))
		deliver(count, atoi(argv[4]));
	else if (!strcmp(argv[1], "write"))
		write_tree(count, atoi(argv[4]));
	else if (!strcmp(argv[1], "scan") || !strcmp(argv[1], "thin"))
		count = walk(AT_FDCWD, ".", argv[1][0] == 't', count);
	else
		errx(2, "no verb %s", argv[1]);
	printf("%d %.9f\n", count, now() - begin);
	return 0;
}
