// SPDX-License-Identifier: GPL-2.0-only
/*
 * A tc filter that notes when the last packet of each node came. It reads only the clear header
 * (cmand/core/src/seal.rs), proves nothing, and leaves every packet to the next filter.
 */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

/* Node ids are little-endian, as on the wire. */
struct head {
	struct udphdr udp;
	char magic[4];
	__le32 from;
	__le32 to;
};

struct key {
	__le32 from;
	__le32 to;
};

/* Nanoseconds since boot. Forged ids can only push entries out, which is as without this filter. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct key);
	__type(value, __u64);
} arrivals SEC(".maps");

static long load(struct __sk_buff *skb, __u32 at, void *to, __u32 len)
{
	return bpf_skb_load_bytes_relative(skb, at, to, len, BPF_HDR_START_NET);
}

/* Length of the IP header of a UDP packet; 0 for any other packet. */
static __u32 udp_offset(struct __sk_buff *skb)
{
	struct ipv6hdr six;
	struct iphdr four;

	if (skb->protocol == bpf_htons(ETH_P_IP) && !load(skb, 0, &four, sizeof(four)))
		return four.protocol == IPPROTO_UDP ? four.ihl * 4 : 0;
	if (skb->protocol == bpf_htons(ETH_P_IPV6) && !load(skb, 0, &six, sizeof(six)))
		return six.nexthdr == IPPROTO_UDP ? sizeof(six) : 0;
	return 0;
}

SEC("tc")
int cmand_arrival(struct __sk_buff *skb)
{
	__u32 at = udp_offset(skb);
	struct head head;
	struct key key;
	__u64 now;

	if (!at)
		return TC_ACT_UNSPEC;
	/* Some Ethernet drivers keep the payload in pages, which only the second way reaches. */
	if (load(skb, at, &head, sizeof(head)) &&
	    bpf_skb_load_bytes(skb, ETH_HLEN + at, &head, sizeof(head)))
		return TC_ACT_UNSPEC;
	if (head.magic[0] != 'C' || head.magic[1] != 'M' || head.magic[2] != 'N')
		return TC_ACT_UNSPEC;
	key = (struct key){ head.from, head.to };
	now = bpf_ktime_get_boot_ns();
	bpf_map_update_elem(&arrivals, &key, &now, BPF_ANY);
	return TC_ACT_UNSPEC;
}

char licence[] SEC("license") = "GPL";
