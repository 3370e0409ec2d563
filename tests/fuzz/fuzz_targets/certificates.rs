#![no_main]
#![doc = "See `swimlet_fuzz::certificates`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::certificates(bytes));
