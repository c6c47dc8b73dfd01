// SPDX-License-Identifier: MIT OR Apache-2.0
//! The result of `Lockspace.lock`.

use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::call::Call;
use crate::call::Reply;
use crate::error::Result;
use crate::held::Scoped;

/// A granted lock.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Guard(Scoped);

impl Guard {
    pub(crate) fn new(guard: conclave::Guard) -> Self {
        let warning = c"a lock was released because its guard was dropped unused by `with` or \
            release(); keep the guard for as long as you need the lock";
        Self(Scoped::new(vec![guard], warning))
    }
}

#[pymethods]
impl Guard {
    fn check(&self) -> Result<()> {
        self.0.held.check()
    }

    #[pyo3(signature = (timeout = None))]
    fn token(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.0.held.token(timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn token_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.0.held.token(timeout)?.awaitable(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.0.held.wait_lost(timeout)?.block(py)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost_async(&self, py: Python<'_>, timeout: Option<f64>) -> Reply {
        self.0.held.wait_lost(timeout)?.awaitable(py)
    }

    fn release(&self, py: Python<'_>) -> Reply {
        self.0.held.release().block(py)
    }

    fn release_async(&self, py: Python<'_>) -> Reply {
        self.0.held.release().awaitable(py)
    }

    fn __enter__(this: Py<Self>) -> Result<Py<Self>> {
        this.get().0.enter().map(|()| this)
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.0.held.exit(exception).block(exception.py())
    }

    fn __aenter__(this: Py<Self>, py: Python<'_>) -> Reply {
        Call::ready(Self::__enter__(this)?).awaitable(py)
    }

    #[pyo3(signature = (*exception))]
    fn __aexit__(&self, exception: &Bound<'_, PyTuple>) -> Reply {
        self.0.held.exit(exception).awaitable(exception.py())
    }
}
