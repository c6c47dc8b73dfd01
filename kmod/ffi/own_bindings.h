/* SPDX-License-Identifier: GPL-2.0-only */
/*
 * Headers that the kernel's own Rust bindings leave out, and static inline functions for what is a
 * macro or takes a variable number of arguments. Nothing here decides anything.
 */
#include <crypto/chacha20poly1305.h>
#include <crypto/sha2.h>
#include <linux/configfs.h>
#include <linux/cred.h>
#include <linux/debugfs.h>
#include <linux/fs.h>
#if __has_include(<linux/filelock.h>)
#include <linux/filelock.h>
#endif
#include <linux/in.h>
#include <linux/in6.h>
#include <linux/jiffies.h>
#include <linux/module.h>
#include <linux/net.h>
#include <linux/netlink.h>
#include <linux/notifier.h>
#include <linux/preempt.h>
#include <linux/random.h>
#include <linux/reboot.h>
#include <linux/sched.h>
#include <linux/sched/mm.h>
#include <linux/tcp.h>
#include <linux/timekeeping.h>
#include <linux/workqueue.h>
#include <net/genetlink.h>
#include <net/net_namespace.h>
#include <net/sock.h>
#include <net/tcp.h>

#include "own_probes.h"
#include "own_proxy.h"
#include "own_task_work.h"

/* A field that locks have in common with leases. */
#ifdef HAS_FILE_LOCK_CORE
#define COMMON(name) c.flc_##name
static_assert(offsetof(struct file_lock, c) == 0);
#else
#define COMMON(name) fl_##name
#endif

/* Flags and kinds of locks, of which the headers have expressions that bindgen does not read. */
enum {
	OWN_FL_POSIX = FL_POSIX,
	OWN_FL_OFDLCK = FL_OFDLCK,
	OWN_FL_SLEEP = FL_SLEEP,
	OWN_F_RDLCK = F_RDLCK,
	OWN_F_WRLCK = F_WRLCK,
	OWN_F_UNLCK = F_UNLCK,
};

enum {
	OWN_PF_EXITING = PF_EXITING,
	OWN_PF_KTHREAD = PF_KTHREAD,
};

enum {
	/* Some kernels have this field in an anonymous union, which changes its name in Rust. */
	OWN_GROUP_ATTRS_OFFSET = offsetof(struct attribute_group, attrs),
	/* Not every kernel has a name for the type of these flags. */
	OWN_WQ_MEM_RECLAIM = WQ_MEM_RECLAIM,
	OWN_WQ_HIGHPRI = WQ_HIGHPRI,
#ifdef HAS_WQ_PERCPU
	OWN_WQ_PERCPU = WQ_PERCPU,
#else
	/* Without the flag, per-CPU queues are the default. */
	OWN_WQ_PERCPU = 0,
#endif
};

/* HMAC-SHA256 (RFC 2104) with a key of 32 bytes. */
static inline void own_hmac_sha256(const u8 *key, const u8 *data, size_t len, u8 *out)
{
#ifdef HAS_HMAC_SHA256
	hmac_sha256_usingrawkey(key, 32, data, len, out);
#else
	u8 pad[SHA256_BLOCK_SIZE];
	struct sha256_state state;

	for (int outer = 0; outer < 2; outer++) {
		for (size_t i = 0; i < sizeof(pad); i++)
			pad[i] = (i < 32 ? key[i] : 0) ^ (outer ? 0x5c : 0x36);
		sha256_init(&state);
		sha256_update(&state, pad, sizeof(pad));
		sha256_update(&state, outer ? out : data, outer ? SHA256_DIGEST_SIZE : len);
		sha256_final(&state, out);
	}
	memzero_explicit(pad, sizeof(pad));
#endif
}

static inline struct dentry *own_debugfs_create_file(const char *name, umode_t mode,
						     struct dentry *parent, void *data,
						     const struct file_operations *operations)
{
	return debugfs_create_file(name, mode, parent, data, operations);
}

static inline void own_synchronize_rcu_tasks(void)
{
	synchronize_rcu_tasks();
}

static inline unsigned int own_task_flags(void)
{
	return current->flags;
}

static inline void *own_file_lock_inode(struct file_lock *lock)
{
	return file_inode(lock->COMMON(file));
}

/* Uses a copy, because the VFS changes the request. The copy holds no reference to the owner. */
static inline int own_set_file_lock(struct file_lock *lock, unsigned char type,
				    const struct file_lock_operations *ops, const void *private)
{
	struct file_lock copy;

	locks_init_lock(&copy);
	copy.fl_start = lock->fl_start;
	copy.fl_end = lock->fl_end;
	copy.COMMON(owner) = lock->COMMON(owner);
	copy.COMMON(pid) = lock->COMMON(pid);
	copy.COMMON(file) = lock->COMMON(file);
	copy.COMMON(flags) = lock->COMMON(flags) & ~FL_SLEEP;
	copy.COMMON(type) = type;
	if (type == F_UNLCK)
		copy.COMMON(flags) |= FL_EXISTS;
	copy.fl_lmops = lock->fl_lmops;
	copy.fl_ops = ops;
	*(const void **)&copy.fl_u = private;
	return posix_lock_file(copy.COMMON(file), &copy, NULL);
}

/* The inode must have had a lock. */
static inline void own_visit_file_locks(void *inode, void (*visit)(void *, struct file_lock *),
					void *argument)
{
	struct file_lock_context *context = locks_inode_context(inode);
	struct file_lock *lock;

	spin_lock(&context->flc_lock);
	list_for_each_entry(lock, &context->flc_posix, COMMON(list))
		visit(argument, lock);
	spin_unlock(&context->flc_lock);
}

static inline struct workqueue_struct *own_alloc_workqueue(const char *name, unsigned int flags,
							   int max_active)
{
	return alloc_workqueue("%s", flags, max_active, name);
}

static inline struct workqueue_struct *own_alloc_ordered_workqueue(const char *name,
								   unsigned int flags)
{
	return alloc_ordered_workqueue("%s", flags, name);
}

static inline void own_configfs_init_mutex(struct configfs_subsystem *subsystem)
{
	mutex_init(&subsystem->su_mutex);
}

static inline void own_configfs_add_default_group(struct config_group *group,
						  struct config_group *parent)
{
	configfs_add_default_group(group, parent);
}

static inline u8 own_dump_command(const struct netlink_callback *dump)
{
	return ((const struct genlmsghdr *)nlmsg_data(dump->nlh))->cmd;
}

static inline u32 own_dump_port(const struct netlink_callback *dump)
{
	return NETLINK_CB(dump->skb).portid;
}

static inline u32 own_task_uid(void)
{
	return __kuid_val(current_euid());
}

static inline void own_task_name(char *to)
{
	get_task_comm(*(char (*)[TASK_COMM_LEN])to, current);
}

static inline unsigned int own_memalloc_noio_save(void)
{
	return memalloc_noio_save();
}

static inline void own_memalloc_noio_restore(unsigned int flags)
{
	memalloc_noio_restore(flags);
}

static inline unsigned int own_memalloc_noreclaim_save(void)
{
	return memalloc_noreclaim_save();
}

static inline void own_memalloc_noreclaim_restore(unsigned int flags)
{
	memalloc_noreclaim_restore(flags);
}

/* reinit_completion() takes no lock, so a passing waiter could decrement the 0 and reopen it. */
static inline void own_close_completion(struct completion *completion)
{
	unsigned long flags;

	raw_spin_lock_irqsave(&completion->wait.lock, flags);
	reinit_completion(completion);
	raw_spin_unlock_irqrestore(&completion->wait.lock, flags);
}

static inline void own_cond_resched(void)
{
	cond_resched();
}

/* preempt_check_resched() is not available to modules. */
static inline void own_preemption_point(void)
{
	preempt_disable();
	preempt_enable();
}

static inline u64 own_boottime_ms(void)
{
	return ktime_to_ms(ktime_get_boottime());
}

/* As of the last tick: some instructions where the other one reads the hardware. */
static inline u64 own_boottime_coarse_ms(void)
{
	return ktime_to_ms(ktime_get_coarse_boottime());
}

static inline void own_random_bytes(void *to, size_t len)
{
	get_random_bytes_wait(to, len);
}

/* Who changes callbacks and user data of a socket holds this lock; the callbacks hold it shared. */
static inline void own_sk_callbacks_lock(struct sock *sk)
{
	write_lock_bh(&sk->sk_callback_lock);
}

static inline void own_sk_callbacks_unlock(struct sock *sk)
{
	write_unlock_bh(&sk->sk_callback_lock);
}

static inline void own_sk_callbacks_read_lock(struct sock *sk)
{
	read_lock_bh(&sk->sk_callback_lock);
}

static inline void own_sk_callbacks_read_unlock(struct sock *sk)
{
	read_unlock_bh(&sk->sk_callback_lock);
}

/* The bit keeps sockets that are accepted from inheriting the pointer. */
static inline void own_sk_set_user_data(struct sock *sk, void *data)
{
	if (data)
		data = (void *)((uintptr_t)data | SK_USER_DATA_NOCOPY);
	rcu_assign_pointer(__sk_user_data(sk), data);
}

static inline void *own_sk_user_data(struct sock *sk)
{
	return (void *)((uintptr_t)sk->sk_user_data & SK_USER_DATA_PTRMASK);
}

static inline int own_sk_state(struct sock *sk)
{
	return READ_ONCE(sk->sk_state);
}

/*
 * How often in a row TCP has tried in vain to get the oldest data confirmed. What cannot even
 * leave this machine, as without a route, was never sent, so it is not repeated: it counts as a
 * probe, and any answer begins that count again.
 */
static inline unsigned int own_tcp_retransmits(const struct sock *sk)
{
	unsigned int repeated = READ_ONCE(inet_csk(sk)->icsk_retransmits);
	unsigned int probed = READ_ONCE(inet_csk(sk)->icsk_probes_out);

	return max(repeated, probed);
}

/*
 * Without TCP_RTO_MAX_MS, the retransmission timeout doubles up to two minutes. This moves a
 * pending retransmission or probe forward to at most `ms` from now.
 */
static inline void own_tcp_limit_backoff(struct sock *sk, unsigned int ms)
{
#ifndef HAS_TCP_RTO_MAX
	struct inet_connection_sock *icsk = inet_csk(sk);
	unsigned long limit = msecs_to_jiffies(ms);

	spin_lock_bh(&sk->sk_lock.slock);
	if (!sock_owned_by_user(sk) && icsk->icsk_backoff &&
	    (icsk->icsk_pending == ICSK_TIME_RETRANS || icsk->icsk_pending == ICSK_TIME_PROBE0) &&
	    time_after(icsk->icsk_retransmit_timer.expires, jiffies + limit)) {
		/* TCP uses the count for shifts, and expects it to stay small. */
		icsk->icsk_backoff = min_t(u8, icsk->icsk_backoff, TCP_RETR2);
		inet_csk_reset_xmit_timer(sk, icsk->icsk_pending, limit, limit);
	}
	spin_unlock_bh(&sk->sk_lock.slock);
#endif
}

/*
 * What every connection needs: small messages go out at once, silence is tried again at least so
 * often (the socket option TCP_RTO_MAX_MS), segments are limited (TCP_MAXSEG), and memory is had
 * without file systems, also from work items, whose fragment cache is of their task and not to be
 * used.
 */
static inline void own_sk_prepare(struct sock *sk, unsigned int rto_max_ms, unsigned int mss)
{
	tcp_sock_set_nodelay(sk);
	WRITE_ONCE(tcp_sk(sk)->rx_opt.user_mss, mss);
#ifdef HAS_TCP_RTO_MAX
	WRITE_ONCE(inet_csk(sk)->icsk_rto_max, msecs_to_jiffies(rto_max_ms));
#endif
	sk->sk_allocation = GFP_NOIO;
	/* A kernel without this field infers it from sk_allocation. */
#ifdef HAS_TASK_FRAG
	sk->sk_use_task_frag = false;
#endif
}

/* The socket options IP_TOS and IPV6_TCLASS. TCP keeps the two low bits for itself. */
static inline void own_sk_set_dscp(struct sock *sk, unsigned int dscp)
{
	ip_sock_set_tos(sk, dscp << 2);
#if IS_ENABLED(CONFIG_IPV6)
	if (sk->sk_family == AF_INET6) {
		lock_sock(sk);
		inet6_sk(sk)->tclass = dscp << 2 | (inet6_sk(sk)->tclass & INET_ECN_MASK);
		release_sock(sk);
	}
#endif
}

/* The callbacks that are watched. Who changes them holds the lock above. */
struct own_sk_callbacks {
	void (*data_ready)(struct sock *sk);
	void (*write_space)(struct sock *sk);
	void (*state_change)(struct sock *sk);
};

static inline void own_sk_callbacks_get(const struct sock *sk, struct own_sk_callbacks *to)
{
	to->data_ready = sk->sk_data_ready;
	to->write_space = sk->sk_write_space;
	to->state_change = sk->sk_state_change;
}

static inline void own_sk_callbacks_set(struct sock *sk, const struct own_sk_callbacks *from)
{
	sk->sk_data_ready = from->data_ready;
	sk->sk_write_space = from->write_space;
	sk->sk_state_change = from->state_change;
}

/* What sk_stream_write_space() does, but for waking sleepers: there are none. */
static inline void own_sk_clear_nospace(struct sock *sk)
{
	struct socket *sock = READ_ONCE(sk->sk_socket);

	if (sock)
		clear_bit(SOCK_NOSPACE, &sock->flags);
}
