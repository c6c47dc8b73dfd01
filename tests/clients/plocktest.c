// SPDX-License-Identifier: GPL-2.0-only
/*
 * POSIX locks of one file, as it is told, line by line.
 *
 *   plocktest FILE
 *
 *   lock rd|wr START LEN      without waiting: "locked START" or "refused START ERRNO"
 *   wait rd|wr START LEN      says "waiting START" before it does, and then the same
 *   unlock START LEN          "unlocked START"
 *   get rd|wr START LEN       "free START" or "held START by PID rd|wr FIRST LEN"
 *   ofd                       locks belong to the open file from now on, not to the process
 *   flock sh|ex|un            flock(2) of the whole file, without waiting: "flocked" or
 *                             "refused flock ERRNO"
 *   flock-wait sh|ex          the same with waiting
 *   reopen                    closes the file, which ends all locks of this process, and opens it
 *   spin COUNT                locks and unlocks a byte of its own so often: "spun COUNT in US us"
 *   alarm                     interrupts the call that runs in two seconds: "alarm"
 *   quit
 *
 * LEN 0 means to the end of the file. SIGUSR1 interrupts a wait ("refused START 4").
 * SIGUSR2 has SA_RESTART, and prints "restarting".
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

static int fd;
static const char *path;
/* Locks belong to the open file. */
static int is_ofd;

static void open_file(void)
{
	fd = open(path, O_RDWR | O_CREAT, 0600);
	if (fd < 0) {
		perror(path);
		exit(1);
	}
}

static void interrupted(int signal)
{
	if (signal == SIGUSR2 && write(1, "restarting\n", 11) < 0)
		_exit(1);
}

static int set(int command, int type, long start, long len)
{
	struct flock lock = { .l_type = type, .l_whence = SEEK_SET, .l_start = start, .l_len = len };

	if (is_ofd)
		command = command == F_SETLKW ? F_OFD_SETLKW : F_OFD_SETLK;
	return fcntl(fd, command, &lock) ? errno : 0;
}

static void get(int type, long start, long len)
{
	struct flock lock = { .l_type = type, .l_whence = SEEK_SET, .l_start = start, .l_len = len };

	if (fcntl(fd, is_ofd ? F_OFD_GETLK : F_GETLK, &lock))
		printf("refused %ld %d\n", start, errno);
	else if (lock.l_type == F_UNLCK)
		printf("free %ld\n", start);
	else
		printf("held %ld by %d %s %ld %ld\n", start, (int)lock.l_pid,
		       lock.l_type == F_WRLCK ? "wr" : "rd", (long)lock.l_start, (long)lock.l_len);
}

static void spin(long count)
{
	struct timespec from, to;
	long i;

	clock_gettime(CLOCK_MONOTONIC, &from);
	for (i = 0; i < count; i++) {
		int error = set(F_SETLKW, F_WRLCK, 1000000 + getpid(), 1);

		if (!error)
			error = set(F_SETLK, F_UNLCK, 1000000 + getpid(), 1);
		if (error) {
			printf("refused %ld %d\n", i, error);
			return;
		}
	}
	clock_gettime(CLOCK_MONOTONIC, &to);
	printf("spun %ld in %ld us\n", count,
	       (to.tv_sec - from.tv_sec) * 1000000 + (to.tv_nsec - from.tv_nsec) / 1000);
}

static void whole(const char *how, int flags)
{
	int kind = !strcmp(how, "ex") ? LOCK_EX : !strcmp(how, "sh") ? LOCK_SH : LOCK_UN;

	if (flock(fd, kind | flags))
		printf("refused flock %d\n", errno);
	else
		printf("flocked\n");
}

int main(int argc, char **argv)
{
	struct sigaction action = { .sa_handler = interrupted };
	char line[256], word[16], type[8];

	if (argc != 2) {
		fprintf(stderr, "usage: plocktest FILE\n");
		return 2;
	}
	path = argv[1];
	open_file();
	sigaction(SIGUSR1, &action, NULL);
	sigaction(SIGALRM, &action, NULL);
	action.sa_flags = SA_RESTART;
	sigaction(SIGUSR2, &action, NULL);
	setvbuf(stdout, NULL, _IOLBF, 0);
	printf("ready %d\n", (int)getpid());
	while (fgets(line, sizeof(line), stdin)) {
		long start = 0, len = 0;
		int kind, error;

		if (sscanf(line, "%15s", word) != 1)
			continue;
		if (!strcmp(word, "quit"))
			return 0;
		if (!strcmp(word, "ofd")) {
			is_ofd = 1;
			printf("ofd\n");
		} else if (!strcmp(word, "alarm")) {
			alarm(2);
			printf("alarm\n");
		} else if (!strcmp(word, "reopen")) {
			close(fd);
			open_file();
			printf("reopened\n");
		} else if (sscanf(line, "flock-wait %7s", type) == 1) {
			whole(type, 0);
		} else if (sscanf(line, "flock %7s", type) == 1) {
			whole(type, LOCK_NB);
		} else if (sscanf(line, "spin %ld", &len) == 1) {
			spin(len);
		} else if (sscanf(line, "unlock %ld %ld", &start, &len) == 2) {
			error = set(F_SETLK, F_UNLCK, start, len);
			if (error)
				printf("refused %ld %d\n", start, error);
			else
				printf("unlocked %ld\n", start);
		} else if (sscanf(line, "%*s %7s %ld %ld", type, &start, &len) == 3) {
			kind = strcmp(type, "wr") ? F_RDLCK : F_WRLCK;
			if (!strcmp(word, "get")) {
				get(kind, start, len);
				continue;
			}
			if (!strcmp(word, "wait"))
				printf("waiting %ld\n", start);
			error = set(strcmp(word, "wait") ? F_SETLK : F_SETLKW, kind, start, len);
			if (error)
				printf("refused %ld %d\n", start, error);
			else
				printf("locked %ld\n", start);
		} else {
			printf("what? %s", line);
		}
	}
	return 0;
}
