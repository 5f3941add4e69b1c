use std::fs;

/// The circles of a crate that consists of `files`, by name and text.
fn circles(files: &[(&str, &str)]) -> anyhow::Result<Vec<String>> {
    let top = tempfile::tempdir()?;
    for (name, text) in files {
        let file = top.path().join(name);
        fs::create_dir_all(file.with_file_name(""))?;
        fs::write(file, text)?;
    }
    super::describe_circles(&top.path().join("lib.rs"), top.path())
}

/// Whether `b.rs` with this text closes a circle with `a.rs`, which uses `b.rs`.
fn closes_circle(b: &str) -> bool {
    let lib = "mod a; mod b; pub use a::{A as Renamed, run}; pub use self::a::*;";
    let a = "use crate::b::B; pub struct A; pub enum E { V } pub fn run() {} pub fn a() {} make!(Made);";
    let b = format!("pub struct B; {b}");
    let found = circles(&[("lib.rs", lib), ("a.rs", a), ("b.rs", &b)]).unwrap();
    assert!(
        found
            .iter()
            .all(|circle| circle.starts_with("circle: a.rs, b.rs\n"))
    );
    !found.is_empty()
}

#[test]
fn a_circle_is_printed_with_the_uses_that_close_it() {
    let found = circles(&[
        ("lib.rs", "mod a; mod b; mod c; mod d; use a::A;"),
        ("a.rs", "use crate::{b::{B, C}, d::D}; pub struct A;"),
        ("b.rs", "pub struct B;\npub struct C(super::c::C);"),
        ("c.rs", "pub struct C(crate::a::A);"),
        ("d.rs", "pub struct D;"),
    ]);
    let expected = "circle: a.rs, b.rs, c.rs
  a.rs:1 uses B, C of b.rs
  b.rs:2 uses C of c.rs
  c.rs:1 uses A of a.rs";
    assert_eq!(found.unwrap(), [expected]);
}

#[test]
fn every_way_to_name_an_item_is_a_use() {
    for text in [
        "use crate::a::A;",
        "use crate::a::A as _;",
        "use crate::Renamed;",
        "use crate::A;",
        "use crate::a::Made;",
        "use crate::a::E::*;",
        "use super::*; fn f() { run() }",
        "use crate::a::{self as other}; type T = Vec<other::A>;",
        "use crate::a; fn f() { a() }",
        "pub use crate::a::A; fn f(_: A) {}",
        "fn f() { use crate::a::A; }",
        "fn f() { super::a::E::V; }",
        "fn f() { println!(\"{}\", [0..crate::a::run()]); }",
        "#[arg(value_parser = crate::run)] struct S;",
        "mod inline { use super::super::a::A; }",
        "#[cfg(not(test))] use crate::a::A;",
    ] {
        assert!(closes_circle(text), "{text}");
    }
}

#[test]
fn reexports_tests_doc_links_and_namesakes_are_no_use() {
    for text in [
        "pub use crate::a::A;",
        "pub(crate) use crate::a::*;",
        "use crate::a;",
        "#[cfg(test)] use crate::a::A;",
        "#[cfg(test)] mod tests;",
        "#[cfg(test)] mod tests { use crate::a::A; }",
        "impl B { #[cfg(test)] fn f(_: crate::a::A) {} }",
        "/// See [`crate::a::A`].\nfn f() {}",
        "use super::*; fn f(run: u8) -> u8 { run }",
        "use super::*; fn f() { assert!(B.run()); }",
        "use super::*; use other::A; fn f(_: A) {}",
        "use super::*; struct A; fn f(_: A) {}",
        "use super::*; fn f() { run::of_another_crate() }",
    ] {
        assert!(!closes_circle(text), "{text}");
    }
}

#[test]
fn folders_can_form_a_circle_although_their_files_do_not() {
    let found = circles(&[
        ("lib.rs", "mod top;"),
        ("top/mod.rs", "mod x; mod y;"),
        ("top/x/mod.rs", "mod high; mod low; pub use low::Low;"),
        ("top/x/high.rs", "use crate::top::y::Y;"),
        ("top/x/low.rs", "pub struct Low;"),
        ("top/y.rs", "pub struct Y(super::x::Low);"),
    ]);
    let expected = "circle: top/x, top/y.rs
  top/x/high.rs:1 uses Y of top/y.rs
  top/y.rs:1 uses Low of top/x/low.rs";
    assert_eq!(found.unwrap(), [expected]);
}

#[test]
fn a_parent_forms_a_circle_with_its_child_only_if_it_uses_the_child() {
    let with_parent = |lib| {
        let child = "pub fn run(_: super::Config) {}";
        circles(&[("lib.rs", lib), ("run.rs", child)]).unwrap()
    };
    assert!(with_parent("mod run; pub use run::run; struct Config;").is_empty());
    let calling = "mod run; pub use run::run; struct Config; fn f() { run(Config) }";
    assert_eq!(with_parent(calling).len(), 1);
}

#[test]
fn a_path_attribute_is_followed() {
    let found = circles(&[
        ("lib.rs", "#[path = \"other.rs\"] mod a; struct L(a::A);"),
        ("other.rs", "pub struct A(crate::L);"),
    ]);
    assert!(found.unwrap()[0].starts_with("circle: lib.rs, other.rs\n"));
}

#[test]
fn a_missing_or_malformed_file_is_an_error_that_names_it() {
    let missing = circles(&[("lib.rs", "mod a;")]).unwrap_err();
    assert!(missing.to_string().ends_with("a.rs"), "{missing}");
    let malformed = circles(&[("lib.rs", "fn")]).unwrap_err();
    assert!(malformed.to_string().starts_with("cannot parse"));
}
