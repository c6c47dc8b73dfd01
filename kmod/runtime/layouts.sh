#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-only
#
# Prints C assertions for the layouts in the bindings $1.
#
# bindgen takes layouts from libclang, and asserts that rustc agrees. These assertions add the
# compiler that builds the kernel, for the structures that Rust embeds or whose fields it uses.
set -eu

names='__kernel_sockaddr_storage attribute attribute_group completion config_group config_item
config_item_type configfs_attribute configfs_group_operations configfs_item_operations
configfs_subsystem file file_lock file_lock_core file_operations genl_dumpit_info genl_family
genl_info genl_multicast_group genl_ops hrtimer inode kernel_param kobj_type kobject kset kvec
lock_manager_operations miscdevice msghdr mutex netlink_callback netlink_ext_ack netlink_notify
netlink_skb_parms nla_policy nlmsghdr notifier_block rb_node seq_file seq_operations sk_buff socket
spinlock sysfs_ops task_struct tracepoint wait_queue_entry wait_queue_head work_struct'

tr -d ' ' <"$1" | NAMES=$names awk -F'"' '
	function check(name, expression) {
		match($0, /[0-9]+usize/)
		printf "static_assert(%s == %d, \"conclave-dlm: bindgen and the C compiler disagree on " \
			"the layout of struct %s; keep the in-tree module and report this kernel\");\n",
			expression, substr($0, RSTART), name
	}
	BEGIN { split(ENVIRON["NAMES"], list, " "); for (at in list) wanted[list[at]] = 1 }
	NF < 3 { next }
	{ label = $(NF - 1); $0 = $NF }
	sub(/^Sizeof/, "", label) && label in wanted {
		check(label, "sizeof(struct " label ")")
		seen[label] = 1
	}
	# bindgen appends an underscore to a field that has the name of a Rust keyword.
	sub(/^Offsetoffield:/, "", label) && split(label, part, "::") && part[1] in wanted &&
	part[2] !~ /_$/ {
		check(part[1], "offsetof(struct " part[1] ", " part[2] ")")
	}
	END {
		for (name in wanted) if (!(name in seen))
			print "#error conclave-dlm: bindgen gave no layout for struct " name
	}'
