// SPDX-License-Identifier: MIT OR Apache-2.0
//! The exceptions, and which of them each error of the library raises.

use conclave::group::GroupError;
use pyo3::create_exception;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;

create_exception!(conclave, Error, PyException);

macro_rules! exceptions {
    ($($name:ident)*) => {
        $(create_exception!(conclave, $name, Error);)*

        pub(crate) fn add_exceptions(module: &Bound<'_, PyModule>) -> PyResult<()> {
            $(module.add(stringify!($name), module.py().get_type::<$name>())?;)*
            module.add("Error", module.py().get_type::<Error>())
        }
    };
}

exceptions!(
    BarrierBroken Deadlock Disconnected Forked InvalidArgument LockLost Misuse NoDaemon NoLockspace
    NoQuorum NoToken PermissionDenied Timeout WouldBlock
);

pub(crate) type Result<T> = std::result::Result<T, Failure>;

pub(crate) enum Failure {
    Library(conclave::Error),
    Python(PyErr),
}

impl From<conclave::Error> for Failure {
    fn from(error: conclave::Error) -> Self {
        Self::Library(error)
    }
}

impl From<PyErr> for Failure {
    fn from(error: PyErr) -> Self {
        Self::Python(error)
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Library(error) => exception(&error)(error.to_string()),
            Failure::Python(error) => error,
        }
    }
}

fn exception(error: &conclave::Error) -> fn(String) -> PyErr {
    use conclave::Error as E;
    match error {
        E::Group(GroupError::BarrierBroken { .. }) => BarrierBroken::new_err,
        E::Deadlock => Deadlock::new_err,
        E::Group(GroupError::Disconnected | GroupError::Lagged) => Disconnected::new_err,
        E::Forked | E::Group(GroupError::Forked) => Forked::new_err,
        E::InvalidName { .. }
        | E::ValueTooLong { .. }
        | E::Group(
            GroupError::Invalid(_) | GroupError::NameLength(_) | GroupError::SizeMismatch(_),
        ) => InvalidArgument::new_err,
        E::LockLost { .. } => LockLost::new_err,
        E::Misuse { .. } => Misuse::new_err,
        E::NoDaemon { .. } => NoDaemon::new_err,
        E::NoLockspace { .. } => NoLockspace::new_err,
        E::NoQuorum => NoQuorum::new_err,
        E::NoToken { .. } => NoToken::new_err,
        E::Permission { .. } | E::Group(GroupError::Denied) => PermissionDenied::new_err,
        E::Timeout => Timeout::new_err,
        E::WouldBlock => WouldBlock::new_err,
        _ => Error::new_err,
    }
}
