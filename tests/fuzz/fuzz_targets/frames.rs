#![no_main]
#![doc = "See `swimlet_fuzz::frames`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::frames(bytes));
