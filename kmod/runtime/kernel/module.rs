// SPDX-License-Identifier: GPL-2.0-only
//! A module's entry points, description and parameters (`include/linux/moduleparam.h`).

use core::sync::atomic::{AtomicU32, Ordering};

use crate::error::Result;

/// The module that is being loaded.
pub struct ThisModule;

/// The state of a module, from loading to unloading.
pub trait Module: Sized + Send + Sync {
    /// Called when the module is loaded.
    fn init(module: &'static ThisModule) -> Result<Self>;
}

/// A parameter, which the loader sets before [`Module::init`].
pub struct Parameter(AtomicU32);

impl Parameter {
    /// A parameter with its default.
    pub const fn new(default: u32) -> Self {
        Self(AtomicU32::new(default))
    }

    /// The value.
    pub fn value(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// An entry of the section `__param`.
#[repr(transparent)]
pub struct ParameterEntry(bindings::kernel_param);

// SAFETY: Rust code cannot access the entry.
unsafe impl Sync for ParameterEntry {}

impl ParameterEntry {
    /// Describes a parameter. `name` ends with a NUL.
    pub const fn new(name: &'static str, parameter: &'static Parameter) -> Self {
        assert!(matches!(name.as_bytes(), [.., 0]));
        let mut entry: bindings::kernel_param = crate::zeroed();
        entry.name = name.as_ptr();
        entry.mod_ = (&raw const bindings::__this_module).cast_mut();
        entry.ops = &raw const bindings::param_ops_uint;
        entry.level = -1;
        entry.__bindgen_anon_1.arg = parameter.0.as_ptr().cast();
        Self(entry)
    }
}

/// Declares the module.
#[macro_export]
macro_rules! module {
    (
        type: $type:ty,
        name: $name:literal,
        authors: [$($author:literal),*],
        description: $description:literal,
        license: $license:literal,
        $(alias: [$($alias:literal),*],)?
        $(params: {$($parameter:ident: u32 {
            default: $default:literal,
            description: $help:literal,
        },)*},)?
    ) => {
        $(#[allow(non_upper_case_globals)]
        mod module_parameters {
            use $crate::module::{Parameter, ParameterEntry};
            $(
                pub(crate) static $parameter: Parameter = Parameter::new($default);
                const _: () = {
                    #[used(compiler)]
                    #[link_section = "__param"]
                    static ENTRY: ParameterEntry =
                        ParameterEntry::new(concat!(stringify!($parameter), "\0"), &$parameter);
                };
            )*
        })?

        const _: () = {
            const TEXT: &[u8] = concat!(
                $("author=", $author, "\0",)*
                "description=", $description, "\0",
                "license=", $license, "\0",
                $($("alias=", $alias, "\0",)*)?
                $($(
                    "parmtype=", stringify!($parameter), ":u32\0",
                    "parm=", stringify!($parameter), ":", $help, "\0",
                )*)?
            ).as_bytes();

            #[used(compiler)]
            #[link_section = ".modinfo"]
            static MODINFO: [u8; TEXT.len()] = *TEXT.first_chunk().expect("the lengths are equal");

            static mut STATE: Option<$type> = None;

            #[no_mangle]
            extern "C" fn init_module() -> i32 {
                match <$type as $crate::Module>::init(&$crate::ThisModule) {
                    // SAFETY: Only the loader can call the two entry points, one after the other.
                    Ok(state) => unsafe { STATE = Some(state) },
                    Err(error) => return error.to_errno(),
                }
                0
            }

            #[no_mangle]
            extern "C" fn cleanup_module() {
                // SAFETY: Only the loader can call the two entry points, one after the other.
                unsafe { STATE = None };
            }

            // With IBT, objtool forbids indirect calls to a function whose address is not taken.
            #[used(compiler)]
            static ENTRIES: (extern "C" fn() -> i32, extern "C" fn()) =
                (init_module, cleanup_module);
        };
    };
}
