// SPDX-License-Identifier: MIT OR Apache-2.0
//! Leader election.

use conclave::Error;
use conclave::Token;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::error::Failure;
use crate::error::Result;
use crate::lock::Lockspace;
use crate::slot::Slot;
use crate::usage::Usage;
use crate::wait;
use crate::wait::ANSWER_TIME;
use crate::wait::REPEATED;
use crate::wait::RESUMED;

/// Elects one leader among the processes that use the same lockspace and name.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Election(conclave::Election);

#[pymethods]
impl Election {
    #[new]
    fn new(lockspace: &Lockspace, name: &str) -> Result<Self> {
        Ok(Self(conclave::Election::new(&lockspace.0, name)?))
    }

    #[pyo3(signature = (id, timeout = None))]
    fn campaign(&self, py: Python<'_>, id: &str, timeout: Option<f64>) -> Result<Leadership> {
        let mut campaign = match timeout.map(wait::duration).transpose()? {
            Some(short) if short.as_secs_f64() < ANSWER_TIME => self.0.try_campaign(id, short)?,
            Some(_) | None => self.0.campaign(id)?,
        };
        let timeout = timeout.map(|timeout| timeout.max(ANSWER_TIME));
        let term = match RESUMED.run(py, timeout, |it| campaign.wait(it)) {
            Err(Failure::Library(Error::WouldBlock)) => return Err(Error::Timeout.into()),
            result => result?,
        };
        Ok(Leadership {
            token: term.token().map(Token::get),
            term: Slot::new(term),
            usage: Usage::new(
                c"a leader has resigned because its term was dropped unused; use `with`",
            ),
        })
    }

    #[pyo3(signature = (timeout = None))]
    fn leader(&self, py: Python<'_>, timeout: Option<f64>) -> Result<Option<Leader>> {
        let leader = REPEATED.run(py, timeout, |it| self.0.leader(it))?;
        Ok(leader.map(Leader))
    }

    #[pyo3(signature = (known, timeout = None))]
    fn wait_changed(
        &self,
        py: Python<'_>,
        known: Option<&Leader>,
        timeout: Option<f64>,
    ) -> Result<Option<Leader>> {
        let known = known.map(|leader| &leader.0);
        let leader = REPEATED.run(py, timeout, |it| self.0.wait_changed(known, it))?;
        Ok(leader.map(Leader))
    }
}

/// A leader, as an observer sees it.
#[pyclass(module = "conclave", frozen, eq)]
#[derive(PartialEq)]
pub(crate) struct Leader(conclave::Leader);

#[pymethods]
impl Leader {
    #[getter]
    fn id(&self) -> &str {
        &self.0.id
    }

    #[getter]
    fn token(&self) -> Option<u64> {
        self.0.token.map(Token::get)
    }

    fn __repr__(&self) -> String {
        format!("<Leader {:?}>", self.0.id)
    }
}

/// A leader's term.
#[pyclass(module = "conclave", frozen)]
pub(crate) struct Leadership {
    term: Slot<conclave::Leadership>,
    token: Option<u64>,
    usage: Usage,
}

impl Leadership {
    fn used(&self) -> &Slot<conclave::Leadership> {
        self.usage.note();
        &self.term
    }
}

#[pymethods]
impl Leadership {
    #[getter]
    fn token(&self) -> Option<u64> {
        self.usage.note();
        self.token
    }

    fn check(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.used().with(conclave::Leadership::check))?)
    }

    #[pyo3(signature = (timeout = None))]
    fn wait_lost(&self, py: Python<'_>, timeout: Option<f64>) -> Result<bool> {
        wait::is_lost(py, timeout, |it| {
            self.used().with(|term| Ok(term.wait_lost(it)))
        })
    }

    fn resign(&self, py: Python<'_>) -> Result<()> {
        Ok(py.detach(|| self.used().take().map_or(Ok(()), |term| term.check()))?)
    }

    fn __enter__(this: Bound<'_, Self>) -> Result<Bound<'_, Self>> {
        let term = this.get();
        term.usage.enter()?;
        term.check(this.py())
            .inspect_err(|_| drop(term.resign(this.py())))?;
        Ok(this)
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> Result<()> {
        self.used().fail_on(exception);
        self.resign(exception.py())
    }
}
