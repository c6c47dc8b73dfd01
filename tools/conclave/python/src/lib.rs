// SPDX-License-Identifier: MIT OR Apache-2.0
//! The native part of the Python package. `conclave.pyi` has its types and documentation.
//!
//! Each method that can wait builds a `call::Call`, and then blocks on it or returns it as an
//! awaitable. A signal handler can raise between any two instructions of Python code, so none runs
//! between a grant and the return to the caller, or before a release has begun.

mod acquisition;
mod awaitable;
mod barrier;
mod call;
mod caller;
mod election;
mod error;
mod guard;
mod held;
mod lock;
mod lockspace;
mod slot;

use pyo3::prelude::*;

/// Cluster locks, fencing tokens, leader election and barriers.
#[pymodule(name = "conclave", gil_used = true)]
fn define(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<barrier::Barrier>()?;
    module.add_class::<election::Election>()?;
    module.add_class::<election::Leader>()?;
    module.add_class::<election::Leadership>()?;
    module.add_class::<guard::Guard>()?;
    module.add_class::<lock::Lock>()?;
    module.add_class::<lockspace::Lockspace>()?;
    module.add_class::<lockspace::Mode>()?;
    module.add_function(wrap_pyfunction!(lockspace::_disown_locks, module)?)?;
    module.add_function(wrap_pyfunction!(barrier::_note_crash, module)?)?;
    error::add_exceptions(module)
}
