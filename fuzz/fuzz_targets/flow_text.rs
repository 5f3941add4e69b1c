//! libFuzzer entry point. The checks themselves live in `neighsteer_fuzz_checks`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| neighsteer_fuzz_checks::run("flow_text", data));
