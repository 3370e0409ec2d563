#![no_main]
#![doc = "See `swimlet_fuzz::settings`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::settings(bytes));
