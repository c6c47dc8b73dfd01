// SPDX-License-Identifier: GPL-2.0-only
//! The reply to a refused request.

use kernel::{
    prelude::*,
    str::CStr, //
};

use crate::ffi::netlink::Refusal;
use crate::uapi::netlink::Attr;

/// Refuses a request for what this attribute says.
pub(super) fn refuse<T>(error: Error, text: &'static CStr, attribute: Attr) -> Result<T, Refusal> {
    Err(Refusal {
        error,
        text,
        attribute: Some(attribute),
    })
}

/// A value that was read, or a refusal of the attribute.
pub(super) fn valid<T>(value: Option<T>, attr: Attr) -> Result<T, Refusal> {
    value.map_or_else(|| refuse(EINVAL, c"invalid attribute value", attr), Ok)
}
