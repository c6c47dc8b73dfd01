// SPDX-License-Identifier: MIT OR Apache-2.0
//! The native part of the Python package. `conclave.pyi` has its types and documentation.

mod barrier;
mod election;
mod error;
mod lock;
mod slot;
mod usage;
mod wait;

use pyo3::prelude::*;

/// Cluster locks, fencing tokens, leader election and barriers.
#[pymodule(name = "conclave")]
fn define(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<barrier::Barrier>()?;
    module.add_class::<election::Election>()?;
    module.add_class::<election::Leader>()?;
    module.add_class::<election::Leadership>()?;
    module.add_class::<lock::Guard>()?;
    module.add_class::<lock::Lockspace>()?;
    module.add_class::<lock::Mode>()?;
    module.add_class::<lock::Request>()?;
    module.add_function(wrap_pyfunction!(lock::_disown_locks, module)?)?;
    module.add_function(wrap_pyfunction!(barrier::_note_crash, module)?)?;
    error::add_exceptions(module)
}
