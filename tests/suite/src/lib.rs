//! The attributes that put a test in a suite, as in `#[suite::long]` above `#[test]`.
//!
//! The test `NAME` becomes `NAME::long`, and the nextest profile `long` selects that suffix. Plain `cargo test` runs
//! only the default and the slow tests.

use proc_macro::{Delimiter, Group, Ident, TokenStream, TokenTree};

/// A test that takes many seconds. CI runs it for every commit.
#[proc_macro_attribute]
pub fn slow(_: TokenStream, test: TokenStream) -> TokenStream {
    assign("slow", "", test)
}

/// A test of large sizes, long timeouts or further variants of a fault. CI runs a slice of them.
#[proc_macro_attribute]
pub fn long(_: TokenStream, test: TokenStream) -> TokenStream {
    assign("long", r#"#[ignore = "make test-long"]"#, test)
}

/// A long test that checks a time or a rate, and so needs an idle machine.
#[proc_macro_attribute]
pub fn timed(_: TokenStream, test: TokenStream) -> TokenStream {
    assign("timed", r#"#[ignore = "make test-long"]"#, test)
}

/// A test that needs the programs of a released commit.
#[proc_macro_attribute]
pub fn upgrade(_: TokenStream, test: TokenStream) -> TokenStream {
    assign("upgrade", r#"#[ignore = "make test-upgrade"]"#, test)
}

/// A benchmark or a recorder that uses the tests' fixtures.
#[proc_macro_attribute]
pub fn manual(_: TokenStream, test: TokenStream) -> TokenStream {
    assign("manual", r#"#[ignore = "measures or records"]"#, test)
}

/// Turns `fn NAME` into `mod NAME { fn SUITE }`.
fn assign(suite: &str, attributes: &str, test: TokenStream) -> TokenStream {
    let parse = |source: &str| source.parse::<TokenStream>().unwrap_or_default();
    let mut test: Vec<TokenTree> = test.into_iter().collect();
    let mut signature = test.iter_mut().skip_while(|token| token.to_string() != "fn");
    let Some(name) = signature.nth(1) else { return parse(r#"compile_error!("expected a test function");"#) };
    let name = std::mem::replace(name, Ident::new(suite, name.span()).into());
    let body = parse(&format!("use super::*; {attributes}")).into_iter().chain(test).collect();
    parse("mod").into_iter().chain([name, Group::new(Delimiter::Brace, body).into()]).collect()
}
