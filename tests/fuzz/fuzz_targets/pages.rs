#![no_main]
#![doc = "See `swimlet_fuzz::pages`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::pages(bytes));
