#![no_main]
#![doc = "See `swimlet_fuzz::callers`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::callers(bytes));
