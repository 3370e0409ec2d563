#![no_main]
#![doc = "See `swimlet_fuzz::answers`."]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| swimlet_fuzz::answers(bytes));
