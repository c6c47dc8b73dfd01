// SPDX-License-Identifier: MIT OR Apache-2.0
//! Cluster locks and group services.
