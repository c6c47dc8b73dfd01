// SPDX-License-Identifier: GPL-2.0-only
/* Notes the last long wait of one thread for a processor, and the task that had it until then. */
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

/* Shorter waits are ordinary, and would overwrite the one that is asked for. */
#define LONG_NS 50000000

struct wait {
	__u64 ended_ns;
	__u64 waited_ns;
	__u64 pid;
	char name[16];
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct wait);
} last_wait SEC(".maps");

/* Address of the watched task. Unlike its id, it is the same in every namespace. */
static __u64 watched;
/* Since when it wants a processor; 0 while it sleeps. */
static __u64 ready_ns;

/* The thread that is to be watched runs this once. */
SEC("raw_tp")
int watch_caller(void *ctx)
{
	watched = bpf_get_current_task();
	return 0;
}

SEC("raw_tp/sched_wakeup")
int cmand_wakeup(struct bpf_raw_tracepoint_args *ctx)
{
	if (ctx->args[0] == watched)
		ready_ns = bpf_ktime_get_boot_ns();
	return 0;
}

SEC("raw_tp/sched_switch")
int cmand_switch(struct bpf_raw_tracepoint_args *ctx)
{
	__u64 is_preempted = ctx->args[0], prev = ctx->args[1], next = ctx->args[2];
	__u64 is_asleep = ctx->args[3];
	struct wait wait;
	__u32 first = 0;

	if (prev == watched)
		ready_ns = is_preempted || !is_asleep ? bpf_ktime_get_boot_ns() : 0;
	if (next != watched || !ready_ns)
		return 0;
	wait.ended_ns = bpf_ktime_get_boot_ns();
	wait.waited_ns = wait.ended_ns - ready_ns;
	if (wait.waited_ns < LONG_NS)
		return 0;
	wait.pid = bpf_get_current_pid_tgid() >> 32;
	bpf_get_current_comm(wait.name, sizeof(wait.name));
	bpf_map_update_elem(&last_wait, &first, &wait, BPF_ANY);
	return 0;
}

char licence[] SEC("license") = "GPL";
