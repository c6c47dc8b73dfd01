// SPDX-License-Identifier: GPL-2.0-only
//! The attribute `#[pin_data]`. It reads a struct's head and its `#[pin]` markers, and leaves the
//! rest to `impl_pin_data!` in `kernel/init.rs`.
//!
//! DKMS has no access to crates, so the tokens are parsed here. A `where` clause, or a bound with a
//! comma or an equals sign, gives a compile error.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Allows `pin_init!` to initialize the fields that are marked `#[pin]` in place.
#[proc_macro_attribute]
pub fn pin_data(arguments: TokenStream, item: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "PinnedDrop is not supported");
    let mut tokens = Vec::from_iter(item);
    let Some(TokenTree::Group(body)) = tokens.pop() else {
        panic!("expected a struct with named fields");
    };
    let mut head = tokens.iter().skip_while(|it| it.to_string() != "struct");
    let name = head.nth(1).expect("a struct has a name").to_string();
    let (parameters, names) = generics(&TokenStream::from_iter(head.cloned()).to_string());
    let (fields, pinned) = strip_markers(body.stream());
    let call = format!("::kernel::impl_pin_data!([{parameters}] {name}<{names}>, [{pinned}]);");
    tokens.push(Group::new(Delimiter::Brace, fields).into());
    tokens.extend(call.parse::<TokenStream>().expect("the call is balanced"));
    TokenStream::from_iter(tokens)
}

/// Splits `<T: Bound, const N: u64 = 0>` into `T: Bound, const N: u64` and `T, N`.
fn generics(text: &str) -> (String, String) {
    fn before(text: &str, end: char) -> &str {
        text.split_once(end).map_or(text, |(start, _)| start).trim()
    }
    let inner = text.strip_prefix('<').and_then(|it| it.strip_suffix('>'));
    let parameters = Vec::from_iter(inner.unwrap_or(text).split(',').map(|it| before(it, '=')));
    let names = parameters.iter().map(|it| before(it, ':'));
    let names = Vec::from_iter(names.map(|it| it.trim_start_matches("const ")));
    (parameters.join(","), names.join(","))
}

/// The fields without their `#[pin]` markers, and the names of those that had one.
fn strip_markers(fields: TokenStream) -> (TokenStream, String) {
    let (mut kept, mut pinned) = (Vec::new(), Vec::new());
    let mut is_marked = false;
    for token in fields {
        match token.to_string().as_str() {
            "[pin]" => {
                kept.pop();
                is_marked = true;
                continue;
            }
            ":" if is_marked => {
                pinned.extend(kept.last().map(TokenTree::to_string));
                is_marked = false;
            }
            _ => {}
        }
        kept.push(token);
    }
    (TokenStream::from_iter(kept), pinned.join(" "))
}
