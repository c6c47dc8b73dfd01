// SPDX-License-Identifier: GPL-2.0-only
/*
 * Asserts that this kernel declares the DLM's interface as capi.rs implements it. The exports
 * carry the symbol versions of the in-tree module, so the loader would not notice a difference.
 */
#include <linux/fs.h>
#include <linux/dlm.h>
#include <linux/dlm_plock.h>

#define CHECK(name, condition) static_assert(condition, "conclave-dlm: this kernel has changed " \
	#name "; upgrade Conclave, or keep the in-tree module")
#define IS(value, type) __builtin_types_compatible_p(typeof(value), type)
#define FUNCTION(name, ...) CHECK(name, IS(name, int(__VA_ARGS__)))
#define SIZE(name, size) CHECK(name, sizeof(struct name) == (size))
#define FIELD(name, field, offset, type) \
	CHECK(name, offsetof(struct name, field) == (offset) && IS((struct name){}.field, type))

FUNCTION(dlm_new_lockspace, const char *, const char *, u32, int, const struct dlm_lockspace_ops *,
	 void *, int *, void **);
CHECK(dlm_release_lockspace,
      IS(dlm_release_lockspace, int(void *, int)) || IS(dlm_release_lockspace, int(void *, u32)));
FUNCTION(dlm_lock, void *, int, struct dlm_lksb *, u32, const void *, u32, u32, void (*)(void *),
	 void *, void (*)(void *, int));
FUNCTION(dlm_unlock, void *, u32, u32, struct dlm_lksb *, void *);
FUNCTION(dlm_posix_lock, void *, u64, struct file *, int, struct file_lock *);
FUNCTION(dlm_posix_unlock, void *, u64, struct file *, struct file_lock *);
FUNCTION(dlm_posix_cancel, void *, u64, struct file *, struct file_lock *);
FUNCTION(dlm_posix_get, void *, u64, struct file *, struct file_lock *);

SIZE(dlm_lksb, 24);
FIELD(dlm_lksb, sb_status, 0, int);
FIELD(dlm_lksb, sb_lkid, 4, u32);
FIELD(dlm_lksb, sb_flags, 8, char);
FIELD(dlm_lksb, sb_lvbptr, 16, char *);

SIZE(dlm_slot, 8);
FIELD(dlm_slot, nodeid, 0, int);
FIELD(dlm_slot, slot, 4, int);

SIZE(dlm_lockspace_ops, 24);
FIELD(dlm_lockspace_ops, recover_prep, 0, void (*)(void *));
FIELD(dlm_lockspace_ops, recover_slot, 8, void (*)(void *, struct dlm_slot *));
FIELD(dlm_lockspace_ops, recover_done, 16, void (*)(void *, struct dlm_slot *, int, int, u32));
