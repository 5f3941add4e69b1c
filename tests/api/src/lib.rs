//! Names each public item of each release. If this crate does not compile, or rustdoc cannot resolve one of its links,
//! restore the item in its crate's `src/released.rs`. Signatures and the types of fields are not checked.
#![expect(deprecated, unused_imports, reason = "the items are only named")]

/// What a module exports.
macro_rules! items {
    ($module:path: $($name:ident)*) => {
        const _: () = {
            use $module as module;
            $(use module::$name as _;)*
        };
    };
}

macro_rules! fields {
    ($type:ty: $($name:tt)*) => {
        const _: fn(&$type) = |it| { $(let _ = it.$name;)* };
    };
}

/// Each variant with its fields.
macro_rules! variants {
    ($type:path: $($name:ident($($field:tt)*))*) => {
        const _: fn(&$type) = |it| {
            use $type as Enum;
            $(let _ = matches!(it, Enum::$name { $($field: _,)* .. });)*
        };
    };
}

/// Methods, associated functions and constants.
macro_rules! methods {
    ($type:ty: $($name:ident)*) => {
        const _: fn() = || { $(let _ = <$type>::$name;)* };
    };
}

macro_rules! traits {
    ($type:ty: $($name:ident)*) => {
        const _: fn() = || {
            use serde::{Serialize, de::DeserializeOwned};
            use std::{error::Error, fmt::{Debug, Display}, hash::Hash, str::FromStr};
            fn implements<T: $($name +)*>() {}
            implements::<$type>();
        };
    };
}

#[rustfmt::skip]
mod release_29478d1;
#[rustfmt::skip]
mod release_a98ed01;
