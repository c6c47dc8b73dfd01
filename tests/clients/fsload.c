// SPDX-License-Identifier: GPL-2.0-only
/*
 * fsload VERB TREE COUNT SECONDS [BYTES]
 *
 * Works on the files TREE/0/f0 to TREE/0/f99, TREE/1/f0 and so on, until it has passed COUNT of
 * them or the time is over. Prints the number of operations and the seconds that they took.
 *
 *   create          creates files of BYTES bytes
 *   stat, unlink    visits them in the order of readdir(), as ls -l and rm -r do
 *   random          stats a twentieth of the files, in random order
 *   share           creates empty files directly in TREE, with names that are unique to the node
 *   append          appends BYTES bytes to TREE/log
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

enum { PER_DIRECTORY = 100 };

static char data[1 << 20], path[128], host[65];
static int bytes, count;

static double now(void)
{
	struct timespec time;

	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec + time.tv_nsec / 1e9;
}

static const char *directory_of(int file)
{
	snprintf(path, sizeof(path), "%d", file / PER_DIRECTORY);
	return path;
}

static const char *path_of(int file)
{
	snprintf(path, sizeof(path), "%d/f%d", file / PER_DIRECTORY, file % PER_DIRECTORY);
	return path;
}

static void write_file(const char *name, int flags)
{
	int file = open(name, O_CREAT | O_WRONLY | flags, 0600);

	if (file < 0 || (bytes && write(file, data, bytes) != bytes) || close(file))
		err(1, "writing %s", name);
}

static void stat_file(int directory, const char *name)
{
	struct stat status;

	if (fstatat(directory, name, &status, 0))
		err(1, "stat %s", name);
}

static void unlink_file(int directory, const char *name)
{
	if (unlinkat(directory, name, 0))
		err(1, "unlink %s", name);
}

static int list(int first, void (*visit)(int, const char *))
{
	DIR *directory = opendir(directory_of(first));
	struct dirent *entry;
	int done = 0;

	if (!directory)
		err(1, "opendir %s", path);
	while ((entry = readdir(directory)))
		if (entry->d_name[0] != '.') {
			visit(dirfd(directory), entry->d_name);
			done++;
		}
	closedir(directory);
	return done;
}

/* Does the work for one directory's worth of files, and returns the number of operations. */
static int step(const char *verb, int first)
{
	int done = 0;

	if (!strcmp(verb, "stat"))
		return list(first, stat_file);
	if (!strcmp(verb, "unlink"))
		return list(first, unlink_file);
	if (!strcmp(verb, "create") && mkdir(directory_of(first), 0700))
		err(1, "mkdir %s", path);
	for (int file = first; file < first + PER_DIRECTORY; file++, done++) {
		if (!strcmp(verb, "create")) {
			write_file(path_of(file), O_EXCL);
		} else if (!strcmp(verb, "random")) {
			stat_file(AT_FDCWD, path_of(random() % count));
			file += 19;
		} else if (!strcmp(verb, "share")) {
			snprintf(path, sizeof(path), "%s.%d", host, file);
			write_file(path, O_EXCL);
		} else if (!strcmp(verb, "append")) {
			write_file("log", O_APPEND);
		} else {
			errx(2, "no verb %s", verb);
		}
	}
	return done;
}

int main(int argc, char **argv)
{
	double begin;
	int done = 0;

	bytes = argc > 5 ? atoi(argv[5]) : 0;
	if (argc < 5 || bytes < 0 || bytes > (int)sizeof(data))
		errx(2, "usage: fsload VERB TREE COUNT SECONDS [BYTES]");
	count = atoi(argv[3]);
	if ((mkdir(argv[2], 0700) && errno != EEXIST) || chdir(argv[2]))
		err(1, "%s", argv[2]);
	if (gethostname(host, sizeof(host)))
		err(1, "gethostname");
	begin = now();
	for (int first = 0; first < count && now() - begin < atof(argv[4]); first += PER_DIRECTORY)
		done += step(argv[1], first);
	printf("%d %.9f\n", done, now() - begin);
	return 0;
}
