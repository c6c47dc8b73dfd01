// SPDX-License-Identifier: GPL-2.0-only
/*
 * Passes on the events of one lockspace from the lock manager's tracepoints. The structures below
 * are their `format` files in tracefs, which are the same for our module and the in-tree one.
 */
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

enum kind { ASKED, RETURNED, COMPLETED, BLOCKING };

struct event {
	__u64 at_ns;
	__u32 kind;
	__u32 lock;
	__s32 value;
	__u32 name_len;
	char name[64];
};

/* Each `name` has the offset of the bytes in its lower half, and their count in the upper one. */
struct common { __u64 header; __u32 lockspace, lock; };
struct lock_start { struct common common; __s32 mode; __u32 flags, name; };
struct lock_end { struct common common; __s32 mode; __u32 flags; __s32 error; __u32 name; };
struct ast { struct common common; __u8 flags; __s32 status; __u32 name; };
struct bast { struct common common; __s32 mode; __u32 name; };

/* Room for 80,000 events, for the moments in which the reader has no processor. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 8 << 20);
} events SEC(".maps");

/* Its only key is the lockspace to be traced. The value counts events that found no room. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} traced SEC(".maps");

/* Returns 1, or perf would not see the event either. */
static __always_inline int tell(struct common *ctx, enum kind kind, __s32 value, __u32 name)
{
	__u32 lockspace = ctx->lockspace;
	__u64 *lost = bpf_map_lookup_elem(&traced, &lockspace);
	struct event event = { .kind = kind, .lock = ctx->lock, .value = value };
	__u64 len = name >> 16;

	barrier_var(len);
	if (!lost || len > sizeof(event.name))
		return 1;
	bpf_probe_read_kernel(event.name, len, (char *)ctx + (name & 0xffff));
	event.name_len = len;
	event.at_ns = bpf_ktime_get_boot_ns();
	/* The reader comes by itself: waking it would cost each operation more than all of this. */
	if (bpf_ringbuf_output(&events, &event, sizeof(event), BPF_RB_NO_WAKEUP))
		__sync_fetch_and_add(lost, 1);
	return 1;
}

SEC("tp/dlm/dlm_lock_start")
int asked(struct lock_start *ctx)
{
	return tell(&ctx->common, ASKED, ctx->mode, ctx->name);
}

SEC("tp/dlm/dlm_lock_end")
int returned(struct lock_end *ctx)
{
	return ctx->error ? tell(&ctx->common, RETURNED, ctx->error, ctx->name) : 1;
}

SEC("tp/dlm/dlm_ast")
int completed(struct ast *ctx)
{
	return tell(&ctx->common, COMPLETED, ctx->status, ctx->name);
}

SEC("tp/dlm/dlm_bast")
int blocking(struct bast *ctx)
{
	return tell(&ctx->common, BLOCKING, ctx->mode, ctx->name);
}

char licence[] SEC("license") = "GPL";
