/* SPDX-License-Identifier: GPL-2.0-only */
/* The C side of proxy.rs. */
#include <linux/cgroup.h>
#include <linux/percpu.h>

#if defined(CONFIG_FAIR_GROUP_SCHED) && !defined(__BINDGEN__)
/*
 * The scheduler's structures are private, so this calls the readers of the cgroup v1 files. They
 * work for v2 as well. The default weight is 1024, and an idle group has 3.
 */
static noinline bool group_is_restricted(struct cgroup_subsys_state *group)
{
	for (struct cftype *file = group->ss->legacy_cftypes; file && file->name[0]; file++) {
		bool is_weight = file->read_u64 && !strcmp(file->name, "shares");
		bool is_quota = file->read_s64 && !strcmp(file->name, "cfs_quota_us");

		for (struct cgroup_subsys_state *at = group; at->parent; at = at->parent)
			if ((is_weight && file->read_u64(at, file) < 1024) ||
			    (is_quota && file->read_s64(at, file) >= 0))
				return true;
	}
	return false;
}

/* The last cgroups that had no restriction, plus the tick. A false match only costs latency. */
static DEFINE_PER_CPU(unsigned long, unrestricted_groups);

static inline bool own_group_is_restricted(void)
{
	unsigned long stamp = (unsigned long)rcu_access_pointer(current->cgroups) + jiffies;
	bool is_restricted;

	if (!current->se.parent || this_cpu_read(unrestricted_groups) == stamp)
		return false;
	rcu_read_lock();
	is_restricted = group_is_restricted(task_css(current, cpu_cgrp_id));
	rcu_read_unlock();
	if (!is_restricted)
		this_cpu_write(unrestricted_groups, stamp);
	return is_restricted;
}
#else
static inline bool own_group_is_restricted(void) { return false; }
#endif

static inline bool own_task_is_restricted(void)
{
	return task_nice(current) > 0 || current->policy == SCHED_IDLE || own_group_is_restricted();
}

typedef void (*own_proxy_function_t)(void *);

struct proxy_call {
	struct work_struct work;
	struct completion done;
	own_proxy_function_t function;
	void *argument;
};

static inline void run_proxy_call(struct work_struct *work)
{
	struct proxy_call *call = container_of(work, struct proxy_call, work);

	call->function(call->argument);
	complete(&call->done);
}

/* Not flush_work(), for which lockdep would see a dependency on every caller's locks. */
static inline void own_call_on_queue(struct workqueue_struct *queue, own_proxy_function_t function,
				     void *argument)
{
	struct proxy_call call = { .function = function, .argument = argument };

	init_completion(&call.done);
	INIT_WORK_ONSTACK(&call.work, run_proxy_call);
	queue_work(queue, &call.work);
	wait_for_completion(&call.done);
	destroy_work_on_stack(&call.work);
}
