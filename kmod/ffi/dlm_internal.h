/* SPDX-License-Identifier: GPL-2.0-only */
/*
 * The kernel's <trace/events/dlm.h> includes fs/dlm/dlm_internal.h, which headers packages lack.
 * This file declares the names that the events use: protocol 3.2 as in lockcore/wire, and the few
 * fields that trace.c fills in.
 */
#ifndef OWN_DLM_INTERNAL_H
#define OWN_DLM_INTERNAL_H

struct dlm_ls { u32 ls_global_id; };
struct dlm_rsb { int res_length; char res_name[DLM_RESNAME_MAXLEN]; };
struct dlm_lkb { u32 lkb_id; struct dlm_rsb *lkb_resource; };

struct dlm_header {
	__le32 h_version;
	struct { __le32 h_lockspace; } u;
	__le32 h_nodeid;
	__le16 h_length;
	u8 h_cmd;
};

struct dlm_message {
	struct dlm_header m_header;
	__le32 m_type, m_nodeid, m_pid, m_lkid, m_remid, m_parent_lkid, m_parent_remid, m_exflags,
		m_sbflags, m_flags, m_lvbseq, m_hash, m_status, m_grmode, m_rqmode, m_bastmode,
		m_asts, m_result;
	char m_extra[];
};

struct dlm_rcom {
	struct dlm_header rc_header;
	__le32 rc_type, rc_result;
	__le64 rc_id, rc_seq, rc_seq_reply;
	char rc_buf[];
};

static_assert(sizeof(struct dlm_message) == 88 && sizeof(struct dlm_rcom) == 48);

/* Macros, because an event's format file would show an enumerator by name. */
#define DLM_VERSION_3_1 0x00030001
#define DLM_VERSION_3_2 0x00030002
#define DLM_DFL_USER_BIT 0
#define DLM_DFL_ORPHAN_BIT 1

#define DLM_MSG 1
#define DLM_RCOM 2
#define DLM_OPTS 3
#define DLM_ACK 4
#define DLM_FIN 5

#define DLM_MSG_REQUEST 1
#define DLM_MSG_CONVERT 2
#define DLM_MSG_UNLOCK 3
#define DLM_MSG_CANCEL 4
#define DLM_MSG_REQUEST_REPLY 5
#define DLM_MSG_CONVERT_REPLY 6
#define DLM_MSG_UNLOCK_REPLY 7
#define DLM_MSG_CANCEL_REPLY 8
#define DLM_MSG_GRANT 9
#define DLM_MSG_BAST 10
#define DLM_MSG_LOOKUP 11
#define DLM_MSG_REMOVE 12
#define DLM_MSG_LOOKUP_REPLY 13
#define DLM_MSG_PURGE 14

#define DLM_RCOM_STATUS 1
#define DLM_RCOM_NAMES 2
#define DLM_RCOM_LOOKUP 3
#define DLM_RCOM_LOCK 4
#define DLM_RCOM_STATUS_REPLY 5
#define DLM_RCOM_NAMES_REPLY 6
#define DLM_RCOM_LOOKUP_REPLY 7
#define DLM_RCOM_LOCK_REPLY 8

#endif
